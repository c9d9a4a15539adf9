// Formatting of keys, names and figures.

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const hex = (number, digits) => number.toString(16).padStart(digits, '0');
// A name of more than maxKeyLength characters keeps keyHead of them, and keyContext around its end and where it differs.
const maxKeyLength = 120;
const keyHead = 48;
const keyContext = 16;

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

// spelled returns the characters that show a key, given with one character for each byte, so that every byte is visible.
function spelled(key) {
  const escaped = key.replaceAll('\\', '\\\\');
  const spell = (bytes) => [...bytes].map((c) => `\\x${hex(c.charCodeAt(0), 2)}`).join('');
  return [...plain(escaped.replace(/[\xc0-\xff][\x80-\xbf]*|[\x80-\xbf]/g, (bytes) => {
    try {
      return utf8.decode(Uint8Array.from(bytes, (c) => c.charCodeAt(0)));
    } catch {
      return spell(bytes);
    }
  }))];
}

// shortened joins the characters of a name. Of a long one it keeps both ends, and the surroundings of some places.
function shortened(characters, places) {
  if (characters.length <= maxKeyLength) return characters.join('');
  const anchors = [...places, characters.length];
  const kept = (i) => i < keyHead || anchors.some((place) => Math.abs(i - place) <= keyContext);
  return characters.map((c, i) => (kept(i) ? c : kept(i - 1) ? '…' : '')).join('');
}

// keyText shows a key that stands alone.
export const keyText = (key) => shortened(spelled(key), []);

// distinctKeyText returns a function that shows one of a list's keys, with each place where it first differs from another.
export function distinctKeyText(keys) {
  const names = [...new Set(keys)].sort().map((key) => ({ key, characters: spelled(key) }));
  // forks[i] is where name i first differs from the one before it. Two names first differ at the least fork between them.
  const forks = names.map(({ characters }, i) => {
    const fork = characters.findIndex((c, at) => c !== names[i - 1]?.characters[at]);
    return fork < 0 ? characters.length : fork;
  });
  const minima = (list) => list.reduce((least, n) => (n < (least.at(-1) ?? Infinity) ? [...least, n] : least), []);
  const texts = new Map(names.map(({ key, characters }, i) =>
    [key, shortened(characters, [...minima(forks.slice(0, i + 1).reverse()), ...minima(forks.slice(i + 1))])]));
  return (key) => texts.get(key);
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
export const allErrorRate = (calls) => errorRate(calls?.reads, calls?.writes, calls?.others);

export const clientText = ({ user, address }) => [user, address].filter(Boolean).join(' at ');

// silent names the servers that are missing from a response, or returns ''.
export function silent(servers) {
  const missing = servers.filter((s) => s.error).sort(byName).map((s) => `${s.name || hexID(s.id)} (${s.error})`);
  return missing.length ? `Not included: ${missing.join(', ')}.` : '';
}
