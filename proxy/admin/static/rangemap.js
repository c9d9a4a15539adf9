// Draws the map of ranges over nodes: a row for each node, and the keyspace from left to right.

import { $, clear, color, label } from './dom.js';
import { byName, count, hexID, plain, plural, rate, size, startText } from './text.js';

// left is the width of the rows' labels.
export const left = 90;
const labelHeight = 14;
const lineHeight = 18;
const barHeight = 26;
const namedNodes = 8;
const namedRules = 4;
const axisLabelWidth = 130;
// From this width on, a column's bars have their figures.
const figureWidth = 64;

// A learner that has caught up keeps its replicas, without votes, until it is promoted.
const awaitsPromotion = (node) => node.role === 'learner' && node.alive && !node.catchingUp;
const name = (node) => plain(node.name || hexID(node.nodeId));
const callRate = (c) => (c.writesPerSecond === undefined ? undefined : c.readsPerSecond + c.writesPerSecond);

// rowsOf returns the nodes of a map by name. index is a node's place in each column's lists.
const rowsOf = ({ nodeIds }, status) => nodeIds
  .map((nodeId, index) => ({ nodeId, alive: true, ...status.nodes.find((n) => n.nodeId === nodeId), index }))
  .sort(byName);

// Painter draws the lines of the map, from top to bottom.
class Painter {
  top = 0;

  constructor(columns, height) {
    [this.context, this.width] = clear($('#ranges canvas'), height);
    this.columns = columns;
    this.step = (this.width - left) / columns.length;
    this.colors = Object.fromEntries(
      ['track', 'accent', 'soft', 'learner', 'no-vote', 'lost', 'bad', 'warn-fill', 'muted', 'text', 'figure'].map((c) => [c, color(c)]));
  }

  edge(column) {
    return Math.round(left + column * this.step);
  }

  fill(column, y, height, shade, columns = 1) {
    this.context.fillStyle = this.colors[shade];
    this.context.fillRect(this.edge(column), y, this.edge(column + columns) - this.edge(column) - (this.step > 12 ? 2 : 1), height);
  }

  heading(text, height, shade = 'muted') {
    label(this.context, text, 0, this.top + height / 2, left - 8, this.colors[shade]);
  }

  // scale gives a text to as many columns as have room for one of this width.
  scale(textOf, width, shade) {
    const every = Math.ceil(width / this.step);
    for (let i = 0; i < this.columns.length; i += every) {
      const room = Math.min(every * this.step, this.width - this.edge(i));
      if (room < Math.min(width, figureWidth)) break;
      this.context.fillStyle = this.colors.muted;
      this.context.fillRect(this.edge(i), this.top + 3, 1, lineHeight - 6);
      label(this.context, textOf(this.columns[i]), this.edge(i) + 4, this.top + lineHeight / 2, room - 6, this.colors[shade]);
    }
    this.top += lineHeight;
  }

  ids() {
    const longest = Math.max(...this.columns.map((c) => c.firstRangeId.length));
    this.heading(this.columns.some((c) => c.ranges > 1) ? 'from range' : 'range', lineHeight);
    this.scale((c) => c.firstRangeId, 7 * longest + 10, 'text');
  }

  replicas(node, rowHeight, labelled) {
    const height = rowHeight - 2;
    if (labelled) this.heading(name(node), height, node.alive ? 'text' : 'bad');
    this.columns.forEach((c, i) => {
      const [voters, leaders, learners] = [c.voters, c.leaders, c.learners].map((counts) => counts[node.index]);
      const shares = node.alive
        ? [[leaders, 'accent'], [voters - leaders, 'soft'], [learners, awaitsPromotion(node) ? 'no-vote' : 'learner']]
        : [[voters + learners, 'lost']];
      this.fill(i, this.top, height, 'track');
      let bottom = this.top + height;
      for (const [ranges, shade] of shares.filter(([ranges]) => ranges > 0)) {
        const part = Math.max(1, (height * ranges) / c.ranges);
        bottom -= part;
        this.fill(i, bottom, part, shade);
      }
    });
    this.top += rowHeight;
  }

  troubles() {
    this.columns.forEach((c, i) => (c.unavailable || c.underReplicated) && this.fill(i, this.top, 5, c.unavailable ? 'bad' : 'warn-fill'));
    this.top += 8;
  }

  // rules draws a band for each run of columns that have the same rules.
  rules() {
    const names = this.columns.map((c) => c.rules.join(', '));
    this.heading('rule', lineHeight - 2);
    for (let first = 0, i = 1; i <= names.length; i++) {
      if (names[i] === names[first]) continue;
      const room = this.edge(i) - this.edge(first) - 8;
      this.fill(first, this.top, lineHeight - 2, names[first] === 'default' ? 'track' : 'figure', i - first);
      if (room > 28) label(this.context, names[first], this.edge(first) + 4, this.top + lineHeight / 2 - 1, room, this.colors.text);
      first = i;
    }
    this.top += lineHeight;
  }

  // bars draws a figure of each column. An unknown figure has no bar.
  bars(heading, figureOf, format) {
    const largest = Math.max(1, ...this.columns.map((c) => Number(figureOf(c) ?? 0)));
    const full = barHeight - 2;
    this.heading(heading, barHeight);
    this.columns.forEach((c, i) => {
      const figure = figureOf(c);
      const height = Math.max(1, (full * Number(figure)) / largest);
      if (figure !== undefined) this.fill(i, this.top + barHeight - height, height, 'figure');
      if (this.step >= figureWidth) label(this.context, format(figure), this.edge(i) + 4, this.top + 14, this.step - 6, this.colors.text);
    });
    this.top += barHeight;
  }

  frame(column, from, to) {
    this.context.strokeStyle = this.colors.text;
    this.context.lineWidth = 2;
    this.context.strokeRect(this.edge(column) - 1, from, this.edge(column + 1) - this.edge(column), to - from);
  }
}

// drawRangeMap draws a map with a frame around the selected column, unless that is -1. It returns the width of a column.
export function drawRangeMap(map, status, selected) {
  const nodes = rowsOf(map, status);
  // Many nodes get thin rows, of which only some have a label.
  const rowHeight = Math.max(5, Math.min(22, Math.floor(540 / nodes.length)));
  const labelEvery = Math.ceil(labelHeight / rowHeight);
  const hasRules = status.rules.length > 1;
  const height = (hasRules ? 3 : 2) * lineHeight + nodes.length * rowHeight + 8 + 2 * barHeight;
  const painter = new Painter(map.columns, height);
  painter.ids();
  nodes.forEach((node, place) => painter.replicas(node, rowHeight, place % labelEvery === Math.floor(labelEvery / 2)));
  painter.troubles();
  if (hasRules) painter.rules();
  painter.bars('size', (c) => c.bytes, size);
  painter.bars('calls/s', callRate, rate);
  painter.scale((c) => startText(c.start), axisLabelWidth, 'muted');
  if (selected >= 0) painter.frame(selected, lineHeight - 1, height - lineHeight + 1);
  return painter.step;
}

// columnName says which ranges and keys a column has.
export function columnName({ columns, end }, i) {
  const c = columns[i];
  const next = columns[i + 1]?.start ?? end;
  const ranges = c.ranges === 1 ? `Range ${c.firstRangeId}` : `${plural(c.ranges, 'range')} from range ${c.firstRangeId}`;
  return `${ranges} · ${startText(c.start)} to ${next ? startText(next) : '(end)'}`;
}

// columnText says all that the map knows of a column.
export function columnText(map, status, i) {
  const c = map.columns[i];
  const nodes = rowsOf(map, status);
  const on = (counts, among = nodes) => {
    const holders = among.filter((n) => counts[n.index]);
    return holders.length > namedNodes ? plural(holders.length, 'node') : holders.map(name).join(', ');
  };
  const copying = on(c.learners, nodes.filter((n) => n.alive && !awaitsPromotion(n)));
  const waiting = on(c.learners, nodes.filter(awaitsPromotion));
  return [
    columnName(map, i),
    c.rules.length > namedRules ? plural(c.rules.length, 'rule') : `${c.rules.length > 1 ? 'rules' : 'rule'} ${c.rules.join(', ')}`,
    c.bytes === undefined ? 'size and load unknown' : `${size(c.bytes)} · ${rate(c.readsPerSecond)} reads/s · ${rate(c.writesPerSecond)} writes/s`,
    `on ${on(c.voters)}`, on(c.leaders) ? `led by ${on(c.leaders)}` : !c.unavailable && 'idle, so no leader',
    copying && `copying to ${copying}`, waiting && `without a vote on ${waiting}`,
    c.unavailable && `${count(c.unavailable)} unavailable`, c.underReplicated && `${count(c.underReplicated)} under-replicated`,
  ].filter(Boolean).join(' · ');
}
