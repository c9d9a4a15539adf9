// The heat map, the charts of traffic and latency below it, and the busiest prefixes, keys and clients.

import { $, bar, clear, color, el, explain, label, notice, show, table } from './dom.js';
import { allErrorRate, clientText, clock, distinctKeyText, errorRate, milliseconds, rate, silent, size, startText } from './text.js';

export const heatRows = 16;
const heatHeight = 224;
const chartHeight = 100;

// A line of a chart is its name, its colour, and its value in a column of the heat map.
const sumOf = (kind) => (column) => column[kind].reduce((sum, n) => sum + n, 0);
const trafficLines = [
  ['Reads/s', 'good', sumOf('reads')], ['Writes/s', 'accent', sumOf('writes')], ['Watch events/s', 'learner', sumOf('watchEvents')],
  ['Errors/s', 'bad', ({ calls }) => allErrorRate(calls)],
];
const latencyLines = [
  ['Read p99', 'good', ({ calls }) => calls?.reads?.p99Ms ?? null], ['Write p99', 'accent', ({ calls }) => calls?.writes?.p99Ms ?? null],
];

// heatColor runs from pale yellow at 0 to dark red at 1.
const heatColor = (heat) => `hsl(${52 - 56 * heat} ${95 - 15 * heat}% ${86 - 48 * heat}%)`;

export function showHeatMap({ rowStarts, columns, columnSeconds, servers }) {
  notice('#heat', silent(servers));
  const kind = $('#heat-kind').value;
  const format = kind === 'bytes' ? (n) => `${size(n)}/s` : (n) => `${rate(n)}/s`;
  const cells = columns.map((c) => rowStarts.map((_, row) =>
    (kind === 'all' ? c.reads[row] + c.writes[row] + c.watchEvents[row] : c[kind][row])));
  const hottest = Math.max(0, ...cells.flat());
  const [context, width] = clear($('#heat canvas'), heatHeight);
  const left = Math.min(210, Math.round(width / 3));
  const step = (width - left) / columns.length;
  const rowHeight = heatHeight / rowStarts.length;
  const edge = (i) => Math.round(left + i * step);

  context.fillStyle = color('track');
  context.fillRect(left, 0, width - left, heatHeight);
  cells.forEach((column, i) => column.forEach((value, row) => {
    if (!value) return;
    context.fillStyle = heatColor(Math.log1p(value) / Math.log1p(hottest));
    context.fillRect(edge(i), Math.round(row * rowHeight), edge(i + 1) - edge(i), Math.round(rowHeight) - 1);
  }));
  rowStarts.forEach((start, row) => label(context, startText(start), 0, (row + 0.5) * rowHeight, left - 8));

  const summary = hottest
    ? `Each row holds the keys from its label to the next. The scale is logarithmic; dark red is ${format(hottest)}.`
    : 'No such traffic in this period.';
  $('#heat canvas').setAttribute('aria-label', summary);
  explain('#heat', summary, (x, y) => {
    const i = Math.floor((x - left) / step);
    const row = Math.floor(y / rowHeight);
    if (cells[i]?.[row] === undefined) return '';
    const end = row + 1 < rowStarts.length ? startText(rowStarts[row + 1]) : '(end)';
    return `${clock(new Date(columns[i].startUnixSeconds * 1000))} · ${startText(rowStarts[row])} to ${end} · ${format(cells[i][row])}`;
  });
  const frame = { columns, columnSeconds, left, width };
  showChart('#traffic', trafficLines, rate, frame);
  showChart('#latency', latencyLines, milliseconds, frame);
}

// charts has each chart, and the look for which it was made, by its element's selector.
const charts = new Map();

// showChart plots lines over the heat map's columns, on the same time axis.
function showChart(selector, lines, format, { columns, columnSeconds, left, width }) {
  const data = [columns.map((c) => Number(c.startUnixSeconds) + columnSeconds / 2), ...lines.map(([, , value]) => columns.map(value))];
  const look = `${width} ${color('text')}`;
  const old = charts.get(selector);
  if (look === old?.look) {
    old.chart.setData(data);
    return;
  }
  const axis = { stroke: color('muted'), font: '11px system-ui', grid: { stroke: color('line'), width: 1 }, ticks: { show: false } };
  const time = (seconds) => clock(new Date(seconds * 1000));
  old?.chart.destroy();
  const chart = new uPlot({
    width, height: chartHeight, padding: [10, 0, 0, 0], cursor: { y: false, drag: { x: false } },
    scales: {
      x: { range: (_, min, max) => [min - columnSeconds / 2, max + columnSeconds / 2] },
      y: { range: (_, __, max) => [0, Math.max(1, max * 1.1)] },
    },
    axes: [
      { ...axis, size: 22, space: 90, values: (u, ticks) => ticks.map((t) => (u.valToPos(t, 'x') > width - left - 30 ? '' : time(t))) },
      { ...axis, size: left, space: 24, values: (_, ticks) => ticks.map(format) },
    ],
    series: [
      { label: 'Time', value: (_, seconds) => (seconds ? time(seconds) : 'latest') },
      ...lines.map(([name, shade]) => ({
        label: name, stroke: color(shade), width: 2, points: { show: false },
        // Without a cursor, the legend shows the last period that is complete.
        value: (u, n, series) => format(u.cursor.idx === null ? u.data[series]?.at(-2) : n),
      })),
    ],
  }, data, $(selector));
  charts.set(selector, { chart, look });
}

// showCalls has the rate, latency and errors of all reads and writes, and the errors of all other calls. It says which errors those are.
function showCalls({ reads, writes, others }) {
  const errors = (stats) => el('span', errorRate(stats) ? 'bad' : '', rate(errorRate(stats)));
  const codes = (name, stats) => errorRate(stats) > 0 && el('p', 'bad', `Failed ${name} per second: ${
    Object.entries(stats.errors).sort(([, a], [, b]) => b - a).map(([code, n]) => `${rate(n)} ${code}`).join(', ')}`);
  show($('#calls'), table([
    ['Calls', ([name]) => name],
    ['Per second', ([name, stats]) => rate(name === 'Others' ? null : stats?.perSecond ?? 0), 'number'],
    ['p50', ([, stats]) => milliseconds(stats?.p50Ms || null), 'number'],
    ['p99', ([, stats]) => milliseconds(stats?.p99Ms || null), 'number'],
    ['Errors/s', ([, stats]) => errors(stats), 'number'],
  ], [['Reads', reads], ['Writes', writes], ['Others', others]], ([name]) => name),
  codes('reads', reads), codes('writes', writes), codes('other calls', others));
}

function showFailures(failures) {
  show($('#failures'), failures.length > 0 && table([
    ['Failing clients', (f) => el('div', '', el('p', 'key', clientText(f)), el('p', 'bad', `${f.method}: ${f.reason}`))],
    ['Errors/s', (f) => rate(f.perSecond), 'number'],
  ], failures, (f) => `${clientText(f)} ${f.method} ${f.reason}`));
}

export function showTop(top) {
  notice('#top', silent(top.servers));
  showCalls(top.calls);
  showFailures(top.failures);
  const kind = $('#top-kind').value;
  const keyText = distinctKeyText(top[kind].map((e) => atob(e.key)));
  const name = (e) => (kind === 'clients' ? clientText(e) || 'other clients' : keyText(atob(e.key)) + (e.truncated ? '…' : '') || '(no prefix)');
  const entry = (e) => el('div', '', el('span', 'key', name(e)), e.isRange && el('span', 'tag', 'range'), bar(e.traffic.work / top.total.work));
  const none = top.failures.length ? 'Nothing else' : 'No traffic';
  show($('#busiest'), top[kind].length === 0 ? el('p', 'muted', `${none} in the last 10 seconds.`) : table([
    ['By work, per second', entry],
    ['Reads', (e) => rate(e.traffic.reads), 'number'],
    ['Writes', (e) => rate(e.traffic.writes), 'number'],
    ['Watch', (e) => rate(e.traffic.watchEvents), 'number'],
    ['Scanned', (e) => rate(e.traffic.scannedKeys), 'number'],
  ], top[kind], (e) => `${name(e)} ${e.isRange}`));
}
