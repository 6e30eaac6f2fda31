# `make docs` builds the manual. To preview it, run `.venv/bin/python -m mkdocs serve`.
site_name: Regnal
site_description: High availability for PostgreSQL
site_dir: build/site
use_directory_urls: false  # Links then also work without a web server; only the search needs one.

theme:
  name: readthedocs
  highlightjs: false  # It would be loaded from another site.
  navigation_depth: 3
extra_css: [site.css]

plugins:
  # Dots separate words too, so that a search for `lease` finds `fencing.lease`.
  - search: {separator: '[\s\-.]+'}
hooks: [tools/mkdocs_hooks.py]
markdown_extensions:
  - pymdownx.superfences
  - pymdownx.highlight: {use_pygments: false}
  - toc: {permalink: true}

# With --strict, each warning fails the build.
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Introduction:
      - Overview: index.md
      - Concepts and glossary: concepts.md
      - Safety guarantees: safety.md
  - Tutorial:
      - A three-host cluster: start.md
  - How-to guides:
      - Troubleshooting: troubleshoot.md
      - Maintenance and monitoring: operate.md
      - Other ways to install: install.md
      - Migrating from Patroni: migrate.md
      - Connecting applications: applications.md
      - Is the cluster safe?: verdict.md
      - What each member checks: checks.md
      - Configuration: configuration.md
      - Choosing and operating a DCS: stores.md
      - Backups: backups.md
      - Restoring: restore.md
      - Upgrading PostgreSQL: upgrade.md
      - Connection pooling with PgBouncer: poolers.md
      - Two sites: two-sites.md
      - Logical slots and failover: logical-slots.md
      - Citus: citus.md
      - Explaining incidents: explain.md
      - Events, webhooks and telemetry: events.md
  - Reference:
      - Options: options.md
      - regnalctl: regnalctl.md
      - The console: console.md
      - Causes of incidents: causes.md
      - Size and rate limits: limits.md
      - REST, metrics and Python: api.md
      - Interfaces and compatibility: contracts.md
      - The wire contract: wire-contract.md
      - Comparison with Patroni: compare.md
      - Changelog: changelog.md
  - For contributors:
      - Architecture: architecture.md
      - Implementation notes: internals.md
      - Notes on each DCS: dcs-notes.md
      - Test methods: testing.md
