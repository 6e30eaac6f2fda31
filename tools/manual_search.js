// Ranking for the manual's search. mkdocs_hooks.py appends this file to MkDocs' search worker,
// which provides `lunr`, `index` and `documents`.
//
// A query is plain words, so that log lines can be pasted: in Lunr's own syntax, `FATAL:` is an
// unknown field and `-p` excludes a word. Lunr stems words, but ignores their order and drops stop
// words such as "not", "cannot" and "only". Pairs of adjacent words make up for both.

var SYNONYMS = new Map([
  ["node", "member"], ["master", "primary"], ["slave", "replica"], ["ssl", "tls"],
  ["patronictl", "regnalctl"], ["rebuild", "reinitialize"], ["reinit", "reinitialize"],
  ["nodes", "member"], ["slaves", "replica"], ["secondary", "replica"],
  ["patroni", "daemon"], ["postgres", "postgresql"], ["config", "configuration"],
  ["sync", "synchronous"], ["async", "asynchronous"], ["datacenter", "site"],
  ["datacenters", "site"], ["dc", "site"], ["pg_xlog", "pg_wal"], ["xlog", "wal"],
  ["hook", "callback"], ["cert", "certificate"], ["https", "tls"], ["turn", "convert"],
  ["multiple", "several"], ["rotate", "change"], ["resync", "reinitialize"],
  ["basebackup", "pg_basebackup"], ["hba", "pg_hba"], ["huge", "large"], ["big", "large"],
]);
var ARTICLES = new Set(["a", "an", "the"]);
var REFERENCE_PAGES =
  /^(architecture|causes|changelog|compare|contracts|dcs-notes|internals|options|testing|wire-contract)\./;

// A section that has all the pairs of a query gains this multiple of its score.
var HEADING_BONUS = 3;
var TEXT_BONUS = 1.5;
// Long lists and whole pages match more words than the section that has the answer.
var REFERENCE_WEIGHT = 0.7;
var WHOLE_PAGE_WEIGHT = 0.2;

var pairsBySection = new Map();

function wordPairs(text) {
  const stems = (text.toLowerCase().match(/\w+/g) || [])
    .filter(word => !ARTICLES.has(word))
    .map(word => lunr.stemmer(new lunr.Token(SYNONYMS.get(word) || word)));
  return new Set(stems.slice(1).map((stem, i) => `${stems[i]} ${stem}`));
}

function phraseBonus(ref, pairs) {
  if (!pairsBySection.has(ref)) {
    const {title, keywords = "", text} = documents[ref];
    pairsBySection.set(ref, [`${title} ${keywords}`, text].map(wordPairs));
  }
  const [heading, text] = pairsBySection.get(ref);
  let bonus = 0;
  for (const pair of pairs) {
    bonus += (heading.has(pair) ? HEADING_BONUS : text.has(pair) ? TEXT_BONUS : 0) / pairs.size;
  }
  return bonus;
}

function weight(ref, pairs) {
  if (!ref.includes("#")) return WHOLE_PAGE_WEIGHT;
  return (1 + phraseBonus(ref, pairs)) * (REFERENCE_PAGES.test(ref) ? REFERENCE_WEIGHT : 1);
}

// Sections rank higher the more of the words they have, above all in their heading or keywords.
function searchWords(query) {
  const words = lunr.tokenizer(query).map(lunr.trimmer).filter(lunr.stopWordFilter);
  const hits = new Map();
  for (const word of new Set(words.map(String).filter(Boolean))) {
    const terms = SYNONYMS.has(word) ? [word, SYNONYMS.get(word)] : [word];
    for (const {ref, score, matchData} of index.query(q => q.term(terms))) {
      const hit = hits.get(ref) || {score: 0, matches: 0};
      hit.score += score;
      const fields = Object.values(matchData.metadata);
      hit.matches += fields.some(field => field.title || field.keywords) ? 2 : 1;
      hits.set(ref, hit);
    }
  }
  const pairs = wordPairs(query);
  return [...hits]
    .map(([ref, hit]) => ({ref, score: hit.score * hit.matches * weight(ref, pairs)}))
    .sort((a, b) => b.score - a.score);
}
