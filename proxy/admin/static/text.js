// Formatting of keys, names and figures.

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const hex = (number, digits) => number.toString(16).padStart(digits, '0');
const maxKeyLength = 160;

// plain spells out the characters that are invisible, or that reorder the text around them.
export const plain = (text) =>
  text.replace(/(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/gu, (c) => {
    const code = c.codePointAt(0);
    return code < 0x80 ? `\\x${hex(code, 2)}` : `\\u{${hex(code, 4)}}`;
  });

// rightToLeft matches words of scripts such as Hebrew and Arabic, with the spaces between them. Unless each match is
// isolated, a browser also reverses the order of a key's levels.
const rightToLeftLetter = '[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]';
export const rightToLeft = new RegExp(`(${rightToLeftLetter}(?: *${rightToLeftLetter})*)`, 'gu');

// keyText shows a key, given with one character for each byte, so that every byte is visible.
export function keyText(key) {
  const escaped = key.replaceAll('\\', '\\\\');
  const spell = (bytes) => [...bytes].map((c) => `\\x${hex(c.charCodeAt(0), 2)}`).join('');
  const text = plain(escaped.replace(/[\xc0-\xff][\x80-\xbf]*|[\x80-\xbf]/g, (bytes) => {
    try {
      return utf8.decode(Uint8Array.from(bytes, (c) => c.charCodeAt(0)));
    } catch {
      return spell(bytes);
    }
  }));
  const characters = [...text];
  return characters.length > maxKeyLength ? [...characters.slice(0, maxKeyLength - 24), '…', ...characters.slice(-20)].join('') : text;
}

// startText names the first key of a span, given in base64.
export const startText = (base64) => keyText(atob(base64)) || '(start)';

export const byName = (a, b) => (a.name ?? '').localeCompare(b.name ?? '', 'en', { numeric: true });

export const hexID = (id) => BigInt(id).toString(16);

// The formats of figures show an unknown one as a dash.
const known = (format) => (figure) => (figure === undefined || figure === null ? '–' : format(Number(figure)));

export const count = known((n) => Math.round(n).toLocaleString('en-US'));
export const rate = known((n) => (n > 0 && n < 10 ? Math.max(n, 0.1).toFixed(1) : count(n)));
export const size = known((n) => {
  const unit = Math.min(Math.floor(Math.log2(Math.max(n, 1)) / 10), 5);
  return unit === 0 ? `${Math.round(n)} B` : `${(n / 1024 ** unit).toFixed(1)} ${'KMGTP'[unit - 1]}iB`;
});
export const plural = (n, noun) => `${count(n)} ${noun}${Number(n) === 1 ? '' : 's'}`;
export const clock = (date) => [date.getHours(), date.getMinutes(), date.getSeconds()].map((n) => String(n).padStart(2, '0')).join(':');

export const milliseconds = known((n) => (n >= 1000 ? `${(n / 1000).toFixed(1)} s` : `${n < 10 ? n.toFixed(1) : count(n)} ms`));

// elapsed shows a number of seconds in the largest unit of which there are at least two.
export function elapsed(seconds) {
  const [unit, length] = [['day', 86400], ['hour', 3600], ['minute', 60]].find(([, n]) => seconds >= 2 * n) ?? ['second', 1];
  return plural(Math.floor(Math.max(seconds, 0) / length), unit);
}

// eventTime says when an event happened, in the browser's time zone, and with the day unless that is today.
export function eventTime({ unixMs, late }) {
  const date = new Date(Number(unixMs));
  const day = [date.getFullYear(), date.getMonth() + 1, date.getDate()].map((n) => String(n).padStart(2, '0')).join('-');
  return `${date.toDateString() === new Date().toDateString() ? '' : `${day} `}${clock(date)}${late ? ' or earlier' : ''}`;
}

// errorRate sums the failed calls per second of some kinds of calls, each of which may be absent.
export const errorRate = (...kinds) => kinds.flatMap((k) => Object.values(k?.errors ?? {})).reduce((sum, n) => sum + n, 0);

export const clientText = ({ user, address }) => [user, address].filter(Boolean).join(' at ');

// silent names the servers that are missing from a response, or returns ''.
export function silent(servers) {
  const missing = servers.filter((s) => s.error).sort(byName).map((s) => `${s.name || hexID(s.id)} (${s.error})`);
  return missing.length ? `Not included: ${missing.join(', ')}.` : '';
}
