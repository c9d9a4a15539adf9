// Usage by prefix, one level at a time. Prefixes are strings with one character for each byte.

import { call } from './api.js';
import { $, bar, el, notice, show, table } from './dom.js';
import { count, distinctKeyText, keyText, plural, silent, size } from './text.js';

// path holds the prefixes that lead to the one shown, and pages the first keys of its pages after the first, up to the one shown.
let path = [''];
let pages = [];
// next is where the page after the last one loaded begins, or ''.
let next = '';
// shownPage names the prefix and the page that the list has.
let shownPage = '';

export const loadUsage = () => call('Usage', { prefix: btoa(path.at(-1)), from: btoa(pages.at(-1) ?? ''), depth: 1 });

// onUsageNavigation calls reload when the user has chosen another prefix or page.
export function onUsageNavigation(reload) {
  const turnTo = (newPages) => {
    pages = newPages;
    $('#usage-from').value = '';
    reload();
  };
  $('#usage').addEventListener('click', (event) => {
    const chosen = event.target.closest('button')?.dataset.prefix;
    if (chosen === undefined) return;
    const prefix = atob(chosen);
    path = [...path.filter((p) => p !== prefix && prefix.startsWith(p)), prefix];
    next = '';
    turnTo([]);
  });
  $('#usage-back').addEventListener('click', () => turnTo(pages.slice(0, -1)));
  $('#usage-next').addEventListener('click', () => next && next !== pages.at(-1) && turnTo([...pages, next]));
  $('#usage-from').addEventListener('change', ({ target }) => {
    const typed = String.fromCharCode(...new TextEncoder().encode(target.value));
    turnTo([...pages, typed.startsWith(path.at(-1)) ? typed : path.at(-1) + typed]);
  });
}

function link(prefix, text) {
  const button = el('button', 'link key', text);
  button.dataset.prefix = btoa(prefix);
  return button;
}

// maxQuotas is how many quotas are listed, the fullest first.
const maxQuotas = 100;

function showQuotas(quotas) {
  const share = (used, bound) => (bound === '0' ? 0 : used / bound);
  const fullness = (q) => Math.max(share(q.usedBytes, q.bytes), share(q.usedKeys, q.keys));
  const use = (format, q, used, bound) => format(q.measured ? used : null) + (bound === '0' ? '' : ` of ${format(bound)}`);
  const listed = [...quotas].sort((a, b) => fullness(b) - fullness(a)).slice(0, maxQuotas);
  const name = distinctKeyText(listed.map((q) => atob(q.prefix)));
  $('#quotas').hidden = quotas.length === 0;
  notice('#quotas', quotas.length > maxQuotas ? `The ${maxQuotas} fullest of ${plural(quotas.length, 'quota')} are listed.` : '');
  show($('#quotas .body'), quotas.length > 0 && table([
    ['Prefix', (q) => el('span', 'key', name(atob(q.prefix)))],
    ['Keys', (q) => use(count, q, q.usedKeys, q.keys), 'number'],
    ['Size without history', (q) => use(size, q, q.usedBytes, q.bytes), 'number'],
    ['Used', (q) => (q.measured ? `${Math.floor(100 * fullness(q))}%` : '–'), 'number'],
    ['Share of the quota', (q) => bar(Math.min(fullness(q), 1))],
  ], listed, (q) => q.prefix));
}

// maxTenants is how many tenants are listed. Those that keep the most history come first.
const maxTenants = 100;

function tenantName({ name, removing, fenced, moveAllowed }) {
  const state = (removing && 'being removed') || (fenced && 'fenced for its move out') || (moveAllowed && 'may move out');
  return state ? `${name} (${state})` : name;
}

function showTenants(tenants) {
  const bytes = (t, field) => (t.size?.incomplete ? '≥ ' : '') + size(t.size?.[field] ?? null);
  const quota = (q) => (Number(q?.bytes) ? ` of ${size(q.bytes)}, then ${q.refuse ? 'refused' : 'compacted'}` : '');
  const listed = [...tenants].sort((a, b) => (b.size?.historyBytes ?? 0) - (a.size?.historyBytes ?? 0)).slice(0, maxTenants);
  const name = distinctKeyText(listed.map((t) => atob(t.prefix)));
  $('#tenants').hidden = tenants.length === 0;
  notice('#tenants', tenants.length > maxTenants ? `The ${maxTenants} of ${plural(tenants.length, 'tenant')} with the most history are listed.` : '');
  show($('#tenants .body'), tenants.length > 0 && table([
    ['Tenant', tenantName],
    ['Prefix', (t) => link(atob(t.prefix), name(atob(t.prefix)))],
    ['Users', (t) => count(t.users.length), 'number'],
    ['Compacted revision', (t) => t.compacted, 'number'],
    ['Live', (t) => bytes(t, 'liveBytes'), 'number'],
    ['History', (t) => bytes(t, 'historyBytes') + quota(t.historyQuota), 'number'],
    ['Compacted, not yet freed', (t) => bytes(t, 'unfreedBytes'), 'number'],
  ], listed, (t) => t.name));
}

// startPage puts a list that has just been turned to at its top. If the control that led there is gone or off, the focus
// goes to the list's prefix.
function startPage(focused) {
  $('#usage .body').scrollTop = 0;
  if (focused && (!focused.isConnected || !focused.checkVisibility() || focused.disabled)) $('#usage nav button:last-of-type').focus({ preventScroll: true });
}

export function showUsage({ root, from, revision, missingRanges, servers, quotas, tenants }) {
  const focused = $('#usage :focus');
  showTenants(tenants);
  showQuotas(quotas);
  next = atob(root.next);
  $('#usage-pages').hidden = !next && !from;
  $('#usage-back').disabled = !from;
  $('#usage-next').disabled = !next;
  notice('#usage', [
    root.omittedKeys !== '0' &&
      `${plural(root.omittedKeys, 'key')} (${size(root.omittedBytes)}) ${next ? 'on later pages. The largest children are listed here too' : 'not listed'}.`,
    missingRanges.length && `${plural(missingRanges.length, 'range')} did not answer, so the figures are too low.`,
    revision === '0' && 'The sequencer did not answer, so recent writes may be missing.',
    missingRanges.length && silent(servers),
  ].filter(Boolean).join(' '));
  show($('#usage nav'),
    ...path.flatMap((p, i) => [i && el('span', 'muted', '›'), link(p, i ? keyText(p.slice(path[i - 1].length)) : 'all keys')]),
    from && el('span', 'muted', `from ${keyText(atob(from).slice(atob(root.prefix).length))}`),
    el('span', 'muted', `· ${plural(root.keys, 'key')}, ${size(root.bytes)} with history`));
  const text = distinctKeyText(root.children.map((e) => atob(e.prefix)));
  const name = (e) => {
    const prefix = atob(e.prefix);
    if (e.truncated) return el('span', '', el('span', 'key', `${text(prefix)}…`), el('span', 'tag', 'truncated'));
    return e.isKey ? el('span', 'key', text(prefix)) : link(prefix, text(prefix));
  };
  show($('#usage .body'), root.children.length === 0 ? el('p', 'muted', next ? 'No keys on this page.' : 'No keys.') : table([
    ['Prefix or key', name],
    ['Keys', (e) => count(e.keys), 'number'],
    ['Size', (e) => size(e.bytes), 'number'],
    ['Share', (e) => bar(e.bytes / root.bytes)],
  ], [...root.children].sort((a, b) => b.bytes - a.bytes), (e) => e.prefix));
  const page = `${root.prefix} ${from}`;
  if (page !== shownPage) startPage(focused);
  shownPage = page;
}
