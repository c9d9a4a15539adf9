// Selects a column of the range map by pointer or keyboard, zooms in and out, and explains the selected range.

import { call } from './api.js';
import { $, el, explain, forgetPointer, notice, show } from './dom.js';
import { columnName, columnText, drawRangeMap, left } from './rangemap.js';
import { count, plural } from './text.js';

// A column can be pointed at from the first width on, and has room for its ID and its figures from the second.
const narrowColumn = 6;
const wideColumn = 72;
const pageColumns = 10;
// restMs is how long a selection must last before the planner is asked about it.
const restMs = 200;

// zooms are the parts that the user has zoomed into, each as { offset, limit } in ranges. The last one is shown.
let zooms = [];
// selection has the place of a range in key order, or is null. If it has the range's ID, it follows the range when others split.
let selection = null;
// shown is what was drawn last, with the width of a column and the index of the selected one.
let shown = null;

const columnsOfWidth = (width) => Math.floor((Math.min(innerWidth, 1500) - left - 74) / width);

// mapRequest asks for the part of the map that the user has chosen.
export const mapRequest = () => ({ maxColumns: Math.max(16, Math.min(256, columnsOfWidth(narrowColumn))), ...zooms.at(-1) });

const rangesIn = (columns) => columns.reduce((sum, c) => sum + c.ranges, 0);
const placeOf = ({ offset, columns }, i) => offset + rangesIn(columns.slice(0, i));

// findSelection returns the column of the selection, or else the nearest, or -1 if nothing is selected.
function findSelection(map) {
  if (!selection) return -1;
  const same = map.columns.findIndex((c) => c.firstRangeId === selection.id);
  return same >= 0 ? same : Math.max(0, map.columns.findLastIndex((_, i) => placeOf(map, i) <= selection.place));
}

// selectedRange returns the ID of the selected range, unless that shares its column.
function selectedRange() {
  const column = shown?.map.columns[shown.selected];
  return column?.ranges === 1 ? column.firstRangeId : undefined;
}

const canZoomIn = () => shown.selected >= 0 && rangesIn(shown.map.columns) > Math.max(1, columnsOfWidth(wideColumn));

function summaryOf({ offset, columns }, status) {
  const ranges = rangesIn(columns);
  const part = ranges < status.ranges ? `${count(offset + 1)} to ${count(offset + ranges)} of ` : '';
  const grouping = ranges > columns.length ? `, up to ${count(Math.ceil(ranges / columns.length))} to a column` : '';
  return `${part}${plural(status.ranges, 'range')} in key order${grouping}.`;
}

export function showRanges(map, status) {
  const selected = findSelection(map);
  const step = drawRangeMap(map, status, selected);
  const explained = selectedRange();
  shown = { map, status, step, selected };
  if (selectedRange() !== explained) {
    notice('#range', '');
    show($('#range .body'));
  }
  const canvas = $('#ranges canvas');
  canvas.ariaValueMax = map.columns.length;
  canvas.ariaValueNow = Math.max(selected, 0) + 1;
  canvas.ariaValueText = selected < 0 ? summaryOf(map, status) : columnName(map, selected);
  show($('#ranges-part'), summaryOf(map, status));
  $('#zoom-in').disabled = !canZoomIn();
  $('#zoom-out').disabled = zooms.length === 0;
  const hint = 'Select a column with a click or the arrow keys. Enter zooms in, and Escape out.';
  explain('#ranges', selected < 0 ? hint : columnText(map, status, selected), (x) => {
    const i = columnAt(x);
    return map.columns[i] && columnText(map, status, i);
  });
}

const columnAt = (x) => Math.floor((x - left) / shown.step);

// loadExplanation asks why the selected range is where it is. Without such a range, the answer is empty.
export async function loadExplanation() {
  const rangeId = selectedRange();
  if (!rangeId) return {};
  return { rangeId, ...await call('DescribeRange', { rangeId }) };
}

export function showExplanation({ rangeId, explanations = [] }) {
  if (rangeId !== selectedRange()) return;
  show($('#range .body'), explanations.length > 0 && el('strong', '', `Range ${rangeId}`), ...explanations.map((text) => el('p', '', text)));
}

// onRangeNavigation calls reloadMap when the user has chosen another part of the map, and reloadExplanation for another range.
export function onRangeNavigation(reloadMap, reloadExplanation) {
  const canvas = $('#ranges canvas');
  let resting;
  const select = (chosen) => {
    selection = chosen;
    showRanges(shown.map, shown.status);
    clearTimeout(resting);
    resting = setTimeout(reloadExplanation, restMs);
  };
  const selectColumn = (i) => select({ place: placeOf(shown.map, i), id: shown.map.columns[i].firstRangeId });
  const zoomTo = async (parts) => {
    zooms = parts;
    await reloadMap();
    reloadExplanation();
  };

  // move goes to a column. Beyond the edge of a part, it goes on to the next part.
  const move = (i) => {
    const { map, status, selected } = shown;
    const last = map.columns.length - 1;
    const limit = rangesIn(map.columns);
    const place = i < 0 ? map.offset - 1 : map.offset + limit;
    const leaves = (i < 0 && selected === 0) || (i > last && selected === last);
    if (leaves && place >= 0 && place < status.ranges) {
      selection = { place };
      zoomTo([...zooms.slice(0, -1), { offset: Math.max(0, map.offset + Math.sign(i) * limit), limit }]);
    } else {
      selectColumn(Math.max(0, Math.min(i, last)));
    }
  };
  const zoomIn = () => {
    if (!canZoomIn()) return;
    const { map, selected } = shown;
    const { ranges } = map.columns[selected];
    const limit = Math.max(ranges, columnsOfWidth(wideColumn));
    const offset = Math.max(0, placeOf(map, selected) - Math.floor((limit - ranges) / 2));
    if (limit !== zooms.at(-1)?.limit) zoomTo([...zooms, { offset, limit }]);
  };
  const zoomOut = () => (zooms.length > 0 ? zoomTo(zooms.slice(0, -1)) : select(null));
  const keys = {
    ArrowLeft: () => move(shown.selected < 0 ? 0 : shown.selected - 1),
    ArrowRight: () => move(shown.selected + 1),
    PageUp: () => move(shown.selected < 0 ? 0 : shown.selected - pageColumns),
    PageDown: () => move(shown.selected + pageColumns),
    Home: () => selectColumn(0),
    End: () => selectColumn(shown.map.columns.length - 1),
    Enter: zoomIn,
    Escape: zoomOut,
  };

  canvas.addEventListener('keydown', (event) => {
    if (!shown || !Object.hasOwn(keys, event.key) || event.altKey || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    forgetPointer('#ranges');
    keys[event.key]();
  });
  canvas.addEventListener('click', ({ offsetX }) => shown?.map.columns[columnAt(offsetX)] && selectColumn(columnAt(offsetX)));
  canvas.addEventListener('dblclick', () => shown && zoomIn());
  for (const [button, zoom] of [['#zoom-in', zoomIn], ['#zoom-out', zoomOut]]) {
    $(button).addEventListener('click', () => {
      canvas.focus(); // The button may be about to turn itself off.
      zoom();
    });
  }
}
