// Building blocks of the page. Strings only ever become text nodes, never markup.

import { plain } from './text.js';

export const $ = (selector) => document.querySelector(selector);

export function el(tag, className, ...children) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  element.append(...children.filter(Boolean).map((c) => (typeof c === 'string' ? plain(c) : c)));
  return element;
}

// show replaces the content of an element. If nothing has changed it keeps the old content, and
// with it the focus and the selection.
export function show(parent, ...children) {
  const fresh = children.filter(Boolean);
  const old = parent.childNodes;
  if (old.length !== fresh.length || fresh.some((c, i) => !c.isEqualNode(old[i]))) parent.replaceChildren(...fresh);
}

export function notice(section, text) {
  const element = $(`${section} > .notice`);
  element.textContent = plain(text);
  element.hidden = !text;
}

// table takes columns as [heading, cell(row), class].
export function table(columns, rows, rowClass = () => '') {
  return el('table', '',
    el('thead', '', el('tr', '', ...columns.map(([heading, , kind]) => el('th', kind, heading)))),
    el('tbody', '', ...rows.map((row) => el('tr', rowClass(row), ...columns.map(([, cell, kind]) => el('td', kind, cell(row)))))));
}

export function bar(fraction, className = '') {
  const fill = el('div');
  fill.style.width = `${(100 * (fraction || 0)).toFixed(1)}%`;
  return el('div', `bar ${className}`, fill);
}

export const color = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();

// clear gives a canvas a height, and returns its context in CSS pixels and its width.
export function clear(canvas, height) {
  const width = canvas.clientWidth;
  canvas.style.height = `${height}px`;
  canvas.width = width * devicePixelRatio;
  canvas.height = height * devicePixelRatio;
  const context = canvas.getContext('2d');
  context.scale(devicePixelRatio, devicePixelRatio);
  context.font = '11px ui-monospace, monospace';
  context.textBaseline = 'middle';
  return [context, width];
}

// label draws text, without its middle if it is wider than width.
export function label(context, text, x, y, width, fill = color('muted')) {
  const fits = Math.floor(width / context.measureText('0').width);
  const half = Math.floor((fits - 1) / 2);
  context.fillStyle = fill;
  const characters = [...text];
  context.fillText(characters.length > fits ? [...characters.slice(0, half), '…', ...characters.slice(-half)].join('') : text, x, y, width);
}

// explain shows below a section's canvas what describe(x, y) says about the point under the
// pointer, and otherwise the summary.
export function explain(section, summary, describe) {
  const canvas = $(`${section} canvas`);
  const detail = $(`${section} .detail`);
  canvas.setAttribute('aria-label', summary);
  canvas.onpointermove = (e) => (detail.textContent = describe(e.offsetX, e.offsetY) || summary);
  canvas.onpointerleave = () => (detail.textContent = summary);
  if (!canvas.matches(':hover') || !detail.textContent) detail.textContent = summary;
}
