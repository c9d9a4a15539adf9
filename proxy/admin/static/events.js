// The last events of the cluster.

import { call } from './api.js';
import { $, el, notice, show, table } from './dom.js';
import { eventTime, hexID, plural, silent } from './text.js';

const maxEvents = 50;
const maxNamedObservers = 3;
const tones = { 'member-lost': 'bad', alarm: 'warn', election: 'warn', 'member-back': 'good' };

export const loadEvents = () => call('ListEvents', { limit: maxEvents, kinds: $('#events-kinds').value.split(' ').filter(Boolean) });

export function showEvents({ events, servers }) {
  notice('#events', silent(servers));
  const name = (id) => servers.find((s) => s.id === id)?.name || hexID(id);
  // A member that is cut off finds all others lost, so it matters who has noticed a loss.
  const observers = ({ kind, observers: ids }) => kind.startsWith('member-') &&
    el('span', 'muted', ` Noticed by ${ids.length > maxNamedObservers ? plural(ids.length, 'member') : ids.map(name).sort().join(', ')}.`);
  show($('#events .body'), events.length === 0 ? el('p', 'muted', 'No such events.') : table([
    ['Time', eventTime, 'time'],
    ['Event', (e) => el('span', '', el('span', tones[e.kind], e.message), observers(e))],
  ], events, (e) => `${e.unixMs} ${e.message}`));
}
