// Signing in, and the refresh of the panels. Each panel loads by itself, so one that fails or
// hangs does not hold up the others.

import { CallError, call, noAnswer, signIn, signOut, signedIn } from './api.js';
import { showJobs, showStatus, showUnknownHealth, showUnknownJobs } from './cluster.js';
import { $, notice } from './dom.js';
import { loadEvents, showEvents } from './events.js';
import { loadExplanation, mapRequest, onRangeNavigation, showExplanation, showRanges } from './ranges.js';
import { showRules } from './rules.js';
import { clock, plain } from './text.js';
import { heatRows, showHeatMap, showTop } from './traffic.js';
import { loadUsage, onUsageNavigation, showUsage } from './usage.js';

// cleared is set once the page has dropped its data, and only waits to be loaded again.
let cleared = false;
const showsData = () => !cleared && $('#login').hidden;

// A Panel fills some sections of the page from one call. The first shows its errors. patience is a second more than the
// server gives the call: by then the panel says that it has no answer, although it still waits for one.
class Panel {
  patience = 5;

  constructor(sections, seconds, load, show, failed = () => {}) {
    Object.assign(this, { sections, seconds, load, show, failed, turn: 0 });
  }

  // refresh loads the panel now, and again whenever its interval has passed. It supersedes a
  // load that is in progress.
  async refresh() {
    const turn = ++this.turn;
    clearTimeout(this.timer);
    if (document.hidden || !showsData()) return;
    this.timer = setTimeout(() => this.settle(null, new CallError(noAnswer, 0)), this.patience * 1000);
    const [data, error] = await this.load().then((data) => [data], (error) => [null, error]);
    if (turn !== this.turn || !showsData()) return;
    clearTimeout(this.timer);
    if (error?.needsLogin) {
      if (error.status === 403 && [usage, heat].includes(this)) this.withdraw();
      else askForLogin(error);
      return;
    }
    this.timer = setTimeout(() => this.refresh(), this.seconds * 1000);
    this.settle(data, error);
  }

  // withdraw hides a panel that has keys from an operator. If the user has just lost the root role, other panels have keys too.
  withdraw() {
    $(this.sections[0]).hidden = true;
    if (!this.data) return;
    clearPage();
    location.reload();
  }

  settle(data, error) {
    if (!showsData()) return;
    // Without a selected range the explanation settles with no call, before it is known whether the user must sign in.
    if (this !== explanation) $('main').hidden = false;
    this.error = error;
    if (error) {
      notice(this.sections[0], error.status ? `Cannot load: ${error.message}` : error.message);
      this.failed();
    } else {
      this.data = data;
      notice(this.sections[0], '');
      this.redraw();
    }
    for (const section of this.sections) {
      $(section).classList.toggle('stale', Boolean(error));
      $(section).dataset.loaded = String(!error);
    }
  }

  // current is the last answer, unless a later call has failed.
  get current() {
    return this.error ? undefined : this.data;
  }

  redraw() {
    if (this.current && showsData()) this.show(this.current);
  }
}

async function loadOverview() {
  return { ...await call('Overview', mapRequest()), time: new Date() };
}

// The chart library runs after this module, so that it does not delay the first calls.
const chartReady = new Promise((resolve) => addEventListener('DOMContentLoaded', resolve));

async function loadHeatMap() {
  const data = await call('HeatMap', { windowSeconds: Number($('#heat-window').value), maxRows: heatRows });
  await chartReady;
  return data;
}

const overview = new Panel(['#summary', '#ranges', '#jobs'], 2, loadOverview, ({ status, ranges, jobs, time }) => {
  $('main').classList.remove('offline');
  $('#updated').textContent = `Updated ${clock(time)}`;
  showCluster();
  if (jobs) showJobs(jobs);
  else showUnknownJobs(status);
  showRules(status);
  showRanges(ranges, status);
}, () => {
  $('main').classList.add('offline');
  showUnknownHealth();
});
const explanation = new Panel(['#range'], 5, loadExplanation, showExplanation);
const heat = new Panel(['#heat'], 5, loadHeatMap, showHeatMap);
const top = new Panel(['#top'], 2, () => call('Top', { limit: 8, order: 'ORDER_WORK' }), (data) => {
  showTop(data);
  showCluster();
});
const events = new Panel(['#events'], 3, loadEvents, (data) => {
  showEvents(data);
  showCluster();
});
const usage = Object.assign(new Panel(['#usage'], 15, loadUsage, showUsage), { patience: 9 });

// showCluster draws the status, with the figures that two other panels have for the nodes.
function showCluster() {
  if (overview.current) showStatus(overview.current.status, { top: top.current, events: events.current });
}

function refreshAll() {
  if (cleared) return;
  document.title = 'Hawser'; // A hidden page loads nothing, so it must claim no health.
  $('#sign-out').hidden = !signedIn();
  for (const panel of [overview, usage, heat, top, events, explanation]) panel.refresh();
}

// clearPage removes all data from the document. A reload alone would leave it there for as long as the server hangs.
function clearPage() {
  cleared = true;
  document.title = 'Hawser';
  for (const selector of ['main', '#identity', '#updated']) $(selector).replaceChildren();
}

// askForLogin ends the session. A page that has shown anything is cleared, and loads itself again.
function askForLogin(error) {
  const reason = error.status === 403 ? 'This user lacks the root role, and is no operator.' : 'The session has ended. Sign in again.';
  const shown = !$('main').hidden;
  showLogin(error.status === 403 || signedIn() ? reason : '');
  signOut();
  if (!shown) return;
  clearPage();
  document.body.hidden = true;
  sessionStorage.setItem('ended', $('#login-error').textContent);
  location.reload();
}

function showLogin(reason) {
  $('#login-error').textContent = reason;
  $('main').hidden = $('#sign-out').hidden = true;
  $('#login').hidden = false;
  $('#user').focus();
}

$('#login').addEventListener('submit', async (event) => {
  event.preventDefault();
  const password = $('#password').value;
  $('#password').value = $('#login-error').textContent = '';
  try {
    await signIn($('#user').value, password);
  } catch (error) {
    const hint = error.status >= 503 ? ' Signing in needs a quorum.' : '';
    $('#login-error').textContent = error.status === 401 ? 'The user or the password is wrong.' : plain(`${error.message}.${hint}`);
    return;
  }
  $('#login').hidden = true;
  $('#usage').hidden = $('#heat').hidden = false;
  refreshAll();
});
$('#sign-out').addEventListener('click', async () => {
  const ending = call('SignOut');
  signOut();
  clearPage();
  $('#login').inert = true;
  showLogin('');
  await ending.catch((error) => error.needsLogin || sessionStorage.setItem('ended', plain(`The session may still be valid: ${error.message}`)));
  location.reload();
});

const redrawCanvases = () => [overview, heat].forEach((panel) => panel.redraw());
addEventListener('resize', redrawCanvases);
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', redrawCanvases);
document.addEventListener('visibilitychange', refreshAll);
$('#heat-kind').addEventListener('change', () => heat.redraw());
$('#heat-window').addEventListener('change', () => heat.refresh());
$('#top-kind').addEventListener('change', () => top.redraw());
$('#events-kinds').addEventListener('change', () => events.refresh());
onUsageNavigation(() => usage.refresh());
onRangeNavigation(() => overview.refresh(), () => explanation.refresh());
const ended = sessionStorage.getItem('ended');
sessionStorage.removeItem('ended');
if (ended === null) refreshAll();
else showLogin(ended);
