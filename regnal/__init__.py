"""Regnal keeps a PostgreSQL cluster highly available and journals every decision."""
