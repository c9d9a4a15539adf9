// Building blocks of the page. Strings only ever become text nodes, never markup.

import { plain, rightToLeft } from './text.js';

export const $ = (selector) => document.querySelector(selector);

function textNodes(text) {
  const isolated = (words) => Object.assign(document.createElement('bdi'), { textContent: words });
  return plain(text).split(rightToLeft).map((part, i) => (i % 2 ? isolated(part) : part)).filter(Boolean);
}

export function el(tag, className, ...children) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  element.append(...children.filter(Boolean).flatMap((c) => (typeof c === 'string' ? textNodes(c) : c)));
  return element;
}

// keyed gives an element the identity by which show finds it again among its siblings.
export const keyed = (key, element) => Object.assign(element, { key });

// show gives an element new content. It changes only what differs, which keeps the focus and the selection.
export function show(parent, ...children) {
  const focused = document.activeElement;
  patchChildren(parent, el('div', '', ...children));
  // A row that has moved has lost the focus.
  if (focused !== document.activeElement && focused?.isConnected) focused.focus({ preventScroll: true });
}

function patchChildren(parent, fresh) {
  const identity = (node) => `${node.nodeName} ${node.key ?? node.id}`;
  const old = Map.groupBy(parent.childNodes, identity);
  const wanted = [...fresh.childNodes].map((node) => patch(old.get(identity(node))?.shift(), node));
  for (const unused of [...old.values()].flat()) unused.remove();
  // A node that moves loses the selection, so the others move around it.
  const selected = (node) => [getSelection().anchorNode, getSelection().focusNode].some((n) => node.contains(n));
  let next = parent.firstChild;
  for (const node of wanted) {
    const stays = node === next || (selected(node) && next?.compareDocumentPosition(node) & Node.DOCUMENT_POSITION_FOLLOWING);
    if (stays) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

// patch makes old equal to fresh and returns it. Without old, it returns fresh.
function patch(old, fresh) {
  if (!old) return fresh;
  if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
  if (old.nodeType === Node.TEXT_NODE) return old;
  for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) {
    if (name === 'style') old.style.cssText = value; // The content security policy forbids setting the attribute.
    else if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  patchChildren(old, fresh);
  return old;
}

export function notice(section, text) {
  const element = $(`${section} > .notice`);
  show(element, text);
  element.hidden = !text;
}

// table takes columns as [heading, cell(row), class]. key(row) identifies a row from one refresh to the next.
export function table(columns, rows, key, rowClass = () => '') {
  return el('table', '',
    el('thead', '', el('tr', '', ...columns.map(([heading, , kind]) => el('th', kind, heading)))),
    el('tbody', '', ...rows.map((row) => keyed(key(row), el('tr', rowClass(row), ...columns.map(([, cell, kind]) => el('td', kind, cell(row))))))));
}

// labelList shows the labels of a node or a rule, after a word if there is one. Without labels there is no list.
export const labelList = (labels, word) =>
  labels.length > 0 && el('p', 'labels', word && el('span', 'muted', word), ...labels.map((text) => el('span', 'label', text)));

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
  const shown = characters.length > fits ? [...characters.slice(0, half), '…', ...characters.slice(-half)].join('') : text;
  context.fillText(shown.replace(rightToLeft, '$1\u200e'), x, y, width);
}

// pointers has where the pointer is on each canvas that it is over.
const pointers = new WeakMap();

// explain shows below a section's canvas what describe(x, y) says about the point under the pointer, and otherwise the
// summary. It is called for each drawing, so that the line also follows the data under a pointer that rests.
export function explain(section, summary, describe) {
  const canvas = $(`${section} canvas`);
  const detail = $(`${section} .detail`);
  const point = (at) => {
    pointers.set(canvas, at);
    show(detail, (at && describe(...at)) || summary);
  };
  canvas.onpointermove = (e) => point([e.offsetX, e.offsetY]);
  canvas.onpointerleave = () => point(undefined);
  point(pointers.get(canvas));
}

// forgetPointer makes explain show the summary until the pointer moves again.
export const forgetPointer = (section) => pointers.delete($(`${section} canvas`));
