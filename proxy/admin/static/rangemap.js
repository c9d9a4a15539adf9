// The map of ranges over nodes: a row for each node, and the keyspace from left to right.

import { $, clear, color, explain, label } from './dom.js';
import { byName, count, hexID, plain, plural, rate, size, startText } from './text.js';

const left = 90;
const labelHeight = 14;
const namedNodes = 8;
const sizeHeight = 26;
const axisLabelWidth = 130;

// mapColumns is how many columns are still wide enough to point at.
export const mapColumns = () => Math.max(16, Math.min(256, Math.floor(innerWidth / 6)));

// A learner that has caught up keeps its replicas, without votes, until it is promoted.
const awaitsPromotion = (node) => node.role === 'learner' && node.alive && !node.catchingUp;

export function showRangeMap({ nodeIds, columns }, status) {
  // index is the node's place in each column's lists.
  const nodes = nodeIds
    .map((nodeId, index) => ({ nodeId, alive: true, ...status.nodes.find((n) => n.nodeId === nodeId), index }))
    .sort(byName);
  const name = (n) => plain(n.name || hexID(n.nodeId));
  // Many nodes get thin rows, of which only some have a label.
  const rowHeight = Math.max(6, Math.min(22, Math.floor(600 / nodes.length)));
  const labelEvery = Math.ceil(labelHeight / rowHeight);
  const sizeTop = nodes.length * rowHeight + 8;
  const [context, width] = clear($('#ranges canvas'), sizeTop + sizeHeight + 18);
  const step = (width - left) / columns.length;
  const gap = step > 12 ? 2 : 1;
  const colors = Object.fromEntries(
    ['track', 'accent', 'soft', 'learner', 'no-vote', 'lost', 'bad', 'warn-fill', 'muted', 'text'].map((c) => [c, color(c)]));
  const fill = (column, y, height, shade) => {
    const x = Math.round(left + column * step);
    context.fillStyle = colors[shade];
    context.fillRect(x, y, Math.round(left + (column + 1) * step) - x - gap, height);
  };

  nodes.forEach((node, place) => {
    const row = node.index;
    const top = place * rowHeight;
    const height = rowHeight - 2;
    if (place % labelEvery === Math.floor(labelEvery / 2)) {
      label(context, name(node), 0, top + height / 2, left - 8, node.alive ? colors.text : colors.bad);
    }
    columns.forEach((c, i) => {
      fill(i, top, height, 'track');
      const shares = node.alive
        ? [[c.leaders[row], 'accent'], [c.voters[row] - c.leaders[row], 'soft'], [c.learners[row], awaitsPromotion(node) ? 'no-vote' : 'learner']]
        : [[c.voters[row] + c.learners[row], 'lost']];
      let bottom = top + height;
      for (const [ranges, shade] of shares.filter(([ranges]) => ranges > 0)) {
        const part = Math.max(1, (height * ranges) / c.ranges);
        fill(i, (bottom -= part), part, shade);
      }
    });
  });

  const largest = Math.max(1, ...columns.map((c) => Number(c.bytes ?? 0)));
  label(context, 'size', 0, sizeTop + sizeHeight / 2, left - 8);
  let free = 0;
  columns.forEach((c, i) => {
    if (c.unavailable || c.underReplicated) fill(i, sizeTop - 8, 5, c.unavailable ? 'bad' : 'warn-fill');
    const height = Math.max(1, (sizeHeight * Number(c.bytes ?? 0)) / largest);
    fill(i, sizeTop + sizeHeight - height, height, 'muted');
    const x = left + i * step;
    const room = Math.min(step * Math.ceil(axisLabelWidth / step), width - x);
    if (x + 1 >= free && room > 60) {
      label(context, startText(c.start), x, sizeTop + sizeHeight + 10, room - 8);
      free = x + room;
    }
  });

  const total = columns.reduce((sum, c) => sum + c.ranges, 0);
  const grouping = total > columns.length ? `, about ${count(total / columns.length)} to a column` : '';
  explain('#ranges', `${plural(total, 'range')} in key order${grouping}. Point at a column for details.`, (x) => {
    const i = Math.floor((x - left) / step);
    const c = columns[i];
    if (!c) return '';
    const on = (counts, among = nodes) => {
      const holders = among.filter((n) => counts[n.index]);
      return holders.length > namedNodes ? plural(holders.length, 'node') : holders.map(name).join(', ');
    };
    const copying = on(c.learners, nodes.filter((n) => n.alive && !awaitsPromotion(n)));
    const waiting = on(c.learners, nodes.filter(awaitsPromotion));
    return [
      c.ranges === 1 ? `Range ${c.firstRangeId}` : `${plural(c.ranges, 'range')} from range ${c.firstRangeId}`,
      `${startText(c.start)} to ${columns[i + 1] ? startText(columns[i + 1].start) : '(end)'}`,
      size(c.bytes), `${rate(c.writesPerSecond)} writes/s`, `on ${on(c.voters)}`,
      on(c.leaders) ? `led by ${on(c.leaders)}` : !c.unavailable && 'idle, so no leader',
      copying && `copying to ${copying}`, waiting && `without a vote on ${waiting}`,
      c.unavailable && `${c.unavailable} unavailable`, c.underReplicated && `${c.underReplicated} under-replicated`,
    ].filter(Boolean).join(' · ');
  });
}
