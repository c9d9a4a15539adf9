// Usage by prefix, one level at a time. Prefixes are strings with one character for each byte.

import { call } from './api.js';
import { $, bar, el, notice, show, table } from './dom.js';
import { count, keyText, plural, silent, size } from './text.js';

// path holds the prefixes that lead to the one shown.
let path = [''];

export const loadUsage = () => call('Usage', { prefix: btoa(path.at(-1)), depth: 1 });

// onUsageNavigation calls reload when the user has chosen another prefix.
export function onUsageNavigation(reload) {
  $('#usage').addEventListener('click', (event) => {
    const chosen = event.target.closest('button')?.dataset.prefix;
    if (chosen === undefined) return;
    const prefix = atob(chosen);
    path = [...path.filter((p) => p !== prefix && prefix.startsWith(p)), prefix];
    reload();
  });
}

function link(prefix, text) {
  const button = el('button', 'link key', text);
  button.dataset.prefix = btoa(prefix);
  return button;
}

export function showUsage({ root, revision, missingRanges, servers }) {
  notice('#usage', [
    root.omittedKeys !== '0' && `The list is cut off: ${plural(root.omittedKeys, 'key')} (${size(root.omittedBytes)}) not listed.`,
    missingRanges.length && `${plural(missingRanges.length, 'range')} did not answer, so the figures are too low.`,
    revision === '0' && 'The sequencer did not answer, so recent writes may be missing.',
    missingRanges.length && silent(servers),
  ].filter(Boolean).join(' '));
  show($('#usage nav'),
    ...path.flatMap((p, i) => [i && el('span', 'muted', '›'), link(p, i ? keyText(p.slice(path[i - 1].length)) : 'all keys')]),
    el('span', 'muted', `· ${plural(root.keys, 'key')}, ${size(root.bytes)} with history`));
  const name = (e) => (e.isKey ? el('span', 'key', keyText(atob(e.prefix))) : link(atob(e.prefix), keyText(atob(e.prefix))));
  show($('#usage .body'), root.children.length === 0 ? el('p', 'muted', 'No keys.') : table([
    ['Prefix or key', name],
    ['Keys', (e) => count(e.keys), 'number'],
    ['Size', (e) => size(e.bytes), 'number'],
    ['Share', (e) => bar(e.bytes / root.bytes)],
  ], [...root.children].sort((a, b) => b.bytes - a.bytes)));
}
