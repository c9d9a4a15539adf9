// The placement rules, and how far the ranges obey them.

import { $, el, labelList, show, table } from './dom.js';
import { count, distinctKeyText, plural, size } from './text.js';

// showRules takes the cluster's status. Without sizes, that has the rules but none of their figures.
export function showRules({ rules, bytes, settings }) {
  const known = (figure) => (bytes === undefined ? null : figure);
  const prefix = distinctKeyText(rules.map(({ rule }) => atob(rule.prefix)));
  const placement = ({ rule }) => el('div', '',
    labelList(rule.require, 'on'), labelList(rule.forbid, 'not on'), labelList(rule.leader, 'led by'),
    rule.require.length + rule.forbid.length + rule.leader.length === 0 && el('span', 'muted', 'any node'));
  const state = ({ broken, pendingRanges, pendingBytes }) => {
    if (broken) return el('span', 'bad', `Broken: ${broken}`);
    if (bytes === undefined) return count(null);
    if (pendingRanges === '0') return el('span', 'state good', 'met');
    return el('span', 'state warn', `${plural(pendingRanges, 'range')} to change, ${size(pendingBytes)} to copy`);
  };
  $('#rules').hidden = rules.length === 0;
  show($('#rules .body'), rules.length > 0 && table([
    ['Rule', ({ rule }) => el('strong', '', rule.name)],
    ['Prefix', ({ rule }) => (rule.prefix ? el('span', 'key', prefix(atob(rule.prefix))) : el('span', 'muted', 'all other keys'))],
    ['Replicas', ({ rule }) => `${!rule.prefix && settings?.replicasAuto ? 'up to ' : ''}${count(rule.replicas || null)}`, 'number'],
    ['Placement', placement],
    ['Eligible nodes', (r) => count(known(r.nodes)), 'number'],
    ['Ranges', (r) => count(known(r.ranges)), 'number'],
    ['Data', (r) => size(known(r.bytes)), 'number'],
    ['State', state],
  ], rules, ({ rule }) => rule.name));
}
