// The addresses of pages: "#/path?query".

/**
 * Returns the address of a page. Empty values are left out.
 * @param {string} path with its segments percent-encoded
 * @param {Record<string, string | number | false | null | undefined>} [query]
 */
export function href(path, query = {}) {
  const search = new URLSearchParams();
  for (const [key, value] of Object.entries(query)) if (value || value === 0) search.set(key, String(value));
  return String(search) ? `#/${path}?${search}` : `#/${path}`;
}

/** @param {string} hash */
function parse(hash) {
  const [path, ...query] = hash.replace(/^#\/?/, '').split('?');
  return { path: path.replace(/\/$/, '') || 'overview', query: new URLSearchParams(query.join('?')) };
}

/**
 * Returns the parameters in a path, or null if it does not match the pattern.
 * @param {string} pattern
 * @param {string} path
 */
function match(pattern, path) {
  const expected = pattern.split('/'), segments = path.split('/');
  if (expected.length !== segments.length) return null;
  /** @type {Record<string, string>} */
  const params = {};
  for (const [i, part] of expected.entries()) {
    if (!part.startsWith('{')) {
      if (part !== segments[i]) return null;
      continue;
    }
    try {
      params[part.slice(1, -1)] = decodeURIComponent(segments[i]);
    } catch {
      return null; // invalid percent-encoding
    }
  }
  return params;
}

/**
 * Finds the page at the current address.
 * @param {Section[]} sections
 */
export function resolve(sections) {
  const { path, query } = parse(location.hash);
  const pages = sections.flatMap(s => s.pages);
  const entry = pages.find(p => p.path === path) ?? pages.find(p => match(p.path, path));
  return { entry, path, query, params: (entry && match(entry.path, path)) ?? {} };
}
