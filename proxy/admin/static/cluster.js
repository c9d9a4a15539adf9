// The summary, the problems, the nodes and the jobs.

import { $, bar, el, keyed, labelList, notice, show, table } from './dom.js';
import { allErrorRate, byName, count, elapsed, eventTime, hexID, milliseconds, plain, plural, rate, size } from './text.js';

const tile = (id, title, figure, note, tone = '') =>
  Object.assign(el('div', `tile ${tone}`, el('span', 'muted', title), el('strong', '', figure), el('span', 'muted', note)), { id });

// showStatus takes the answers of Top and ListEvents too, if the page has them.
export function showStatus(status, { top, events } = {}) {
  show($('#identity'), `cluster ${hexID(status.clusterId)}`);
  document.title = `Hawser: ${status.health}`;
  notice('#summary', status.unknown.join(' '));
  showSummary(status, status.proxies ?? []);
  showProblems([...status.problems, ...(status.warnings ?? [])]);
  showNodes(status, top?.servers ?? [], events?.down ?? []);
  show($('#moves'), ...(status.tenantMoves ?? []).slice(0, maxJobs).map(tenantMove));
}

// showUnknownHealth keeps a page that has lost its server from claiming that all is well.
export function showUnknownHealth() {
  document.title = 'Hawser: no answer';
  show($('#summary .body'), tile('health', 'Health', 'Unknown', 'The rest of the page may be out of date.', 'bad'));
}

function withoutSequencer({ fence, problems }) {
  if (fence) return 'Sequencer waiting';
  return problems.some((p) => p.reason === 'no-sequencer') ? 'No sequencer' : 'No quorum';
}

// nodesTile counts learners apart, because they help no quorum.
function nodesTile({ nodes }) {
  const voters = nodes.filter((n) => n.role !== 'learner');
  const learners = nodes.length - voters.length;
  const up = voters.filter((n) => n.alive && !n.unfitReason).length;
  const unfit = nodes.filter((n) => n.unfitReason).length;
  const down = nodes.filter((n) => !n.alive && !n.unfitReason).length;
  const behind = nodes.filter((n) => n.catchingUp).length;
  const notes = [
    learners && `${plural(learners, 'learner')} without a vote`,
    down && `${down} not answering`, unfit && `${unfit} unfit`, behind && `${behind} catching up`,
  ];
  return tile('nodes-up', learners ? 'Voters' : 'Nodes', `${up} of ${voters.length} up`, notes.filter(Boolean).join(', ') || 'all answering',
    down || unfit ? 'bad' : behind ? 'warn' : '');
}

function proxiesTile(proxies) {
  const silent = proxies.filter((p) => p.error).length;
  const stopped = proxies.filter((p) => p.stopped).length;
  const note = [silent && `${silent} not answering`, stopped && `${stopped} stopped`].filter(Boolean).join(', ') || 'all answering';
  return tile('proxies', 'Proxies', `${proxies.length - silent - stopped} of ${proxies.length} up`, note, silent ? 'warn' : '');
}

function survivesTile({ failuresSurvived, failuresWanted, metaFailuresSurvived, rangeFailuresSurvived, zoneFailuresSurvived }) {
  const tooFew = failuresSurvived < failuresWanted;
  const zones = zoneFailuresSurvived === undefined ? '' : `; ${plural(zoneFailuresSurvived, 'zone')}`;
  const note = `meta group ${metaFailuresSurvived}, ranges ${rangeFailuresSurvived}${zones}`;
  return tile('survives', 'Survives', plural(failuresSurvived, 'failure'), tooFew ? `${note}; should be ${failuresWanted}` : note, tooFew ? 'warn' : '');
}

function showSummary(status, proxies) {
  const unavailable = Number(status.unavailableRanges);
  const weak = Number(status.underReplicatedRanges);
  const health = status.quorum ? status.health[0].toUpperCase() + status.health.slice(1) : withoutSequencer(status);
  const tone = { healthy: 'good', degraded: 'warn' }[status.health] ?? 'bad';
  const replication = [unavailable && `${count(unavailable)} unavailable`, weak && `${count(weak)} under-replicated`];
  show($('#summary .body'),
    tile('health', 'Health', health, status.problems.length ? plural(status.problems.length, 'problem') : 'no problems', tone),
    survivesTile(status),
    nodesTile(status),
    proxies.length > 0 && proxiesTile(proxies),
    tile('range-count', 'Ranges', count(status.ranges), replication.filter(Boolean).join(', ') || 'fully replicated',
      unavailable ? 'bad' : weak ? 'warn' : ''),
    tile('data', 'Data', status.bytes === undefined ? 'Unknown' : size(status.bytes), 'one copy, with history'),
    ...(status.bottleneck ? [bottleneckTile(status)] : []),
    ...(status.backup ? [backupTile(status)] : []),
    ...(status.follow ? [followTile(status)] : []));
}

function bottleneckTile({ bottleneck, nodes }) {
  const node = nodes.find((n) => n.nodeId === bottleneck.nodeId)?.name || hexID(bottleneck.nodeId);
  return tile('bottleneck', 'Bottleneck', `${bottleneck.resource} of ${node}`, bottleneck.advice.replaceAll('`', ''), 'warn');
}

function phaseOf(follow) {
  const phase = follow.phase.replace('FOLLOW_PHASE_', '');
  return phase[0] + phase.slice(1).toLowerCase();
}

// progressOf says how far the copy of a source has come.
function progressOf({ phase, load, lagRevisions, lagMs }) {
  if (load) return `${load.stage}: ${size(load.doneBytes)}${load.totalBytes === '0' ? '' : ` of ${size(load.totalBytes)}`}`;
  if (phase === 'FOLLOW_PHASE_LOADING') return 'starting';
  return `${plural(lagRevisions, 'revision')}, ${(Number(lagMs) / 1000).toFixed(1)} s behind`;
}

function followTile({ follow, problems }) {
  const figure = phaseOf(follow);
  if (figure === 'Fenced') return tile('follow', 'This cluster', figure, `at revision ${count(follow.revision)}`, 'bad');
  const note = progressOf(follow);
  const element = tile('follow', `Follower of ${follow.sourceIsHawser ? 'Hawser' : 'etcd'}`, figure, note,
    problems.some((p) => p.kind.startsWith('follow-')) ? 'warn' : '');
  element.title = plain(`Cluster ${hexID(follow.sourceClusterId)} at ${follow.endpoints.join(', ')}${follow.forward ? '; writes are forwarded' : ''}`);
  return element;
}

function backupTile({ backup, problems }) {
  const done = backup.successUnixMs !== '0';
  const note = backup.error ? 'failing' : done ? `revision ${count(backup.revision)}` : 'starting';
  return tile('backup', 'Last backup', done ? `${elapsed(Number(backup.ageMs) / 1000)} ago` : 'None yet', note,
    problems.some((p) => p.kind.startsWith('backup-')) ? 'warn' : '');
}

function showProblems(problems) {
  $('#problems').hidden = problems.length === 0;
  show($('#problems .body'), ...problems.map((p) => keyed(`${p.kind} ${p.nodeId}`,
    el('div', p.critical ? 'problem critical' : 'problem', el('p', p.critical ? 'bad' : '', p.message), el('code', '', p.command)))));
}

const nodesInView = 10;

// ordered sorts the nodes by name. In a table that scrolls, those that need attention come first.
function ordered({ nodes, problems, sequencerNodeId }) {
  const rank = (n) => (nodes.length <= nodesInView ? 0 :
    [n.nodeId === sequencerNodeId, !n.alive, problems.some((p) => p.nodeId === n.nodeId), n.draining, true].indexOf(true));
  return [...nodes].sort((a, b) => rank(a) - rank(b) || byName(a, b));
}

// showNodes lists the members and then the proxies. It takes the servers of Top, and the members that ListEvents names as down.
function showNodes(status, servers, down) {
  const proxies = (status.proxies ?? []).map((s) => ({ ...s, nodeId: s.id, role: 'proxy', alive: !s.error && !s.stopped }));
  const calls = new Map(servers.map((s) => [s.id, s.calls]));
  const callRate = (c) => (c.reads?.perSecond ?? 0) + (c.writes?.perSecond ?? 0);
  const errors = (c) => el('span', allErrorRate(c) ? 'bad' : '', rate(allErrorRate(c)));
  const ofCalls = (cell) => (n) => (calls.get(n.nodeId) ? cell(calls.get(n.nodeId)) : count(null));
  const name = (n) => {
    const drain = n.draining && (Number(n.replicas) ? 'draining' : 'drained');
    const tags = [n.nodeId === status.sequencerNodeId && 'sequencer', n.role !== 'voter' && n.role, drain, n.proxy && hexID(n.id)];
    const cell = el('div', '', el('strong', '', n.name || hexID(n.nodeId)), ...tags.filter(Boolean).map((t) => el('span', 'tag', t)),
      labelList(n.labels ?? []));
    cell.title = `Node ${hexID(n.nodeId)}`;
    return cell;
  };
  const state = (n) => {
    if (n.unfitReason) return el('span', 'state bad', `unfit: ${n.unfitReason}`);
    if (n.catchingUp) return el('span', 'state warn', 'catching up');
    if (n.alive) return el('span', 'state good', 'up');
    if (n.stopped) return el('span', 'state warn', 'stopped');
    if (n.proxy) return el('span', 'state bad', 'not answering');
    const lost = down.find((e) => e.nodeId === n.nodeId);
    return el('span', 'state bad', lost ? `down since ${eventTime(lost)}` : 'down');
  };
  const disk = (n) => {
    const used = Number(n.diskUsed) / (Number(n.diskUsed) + Number(n.diskFree));
    return n.alive && !n.proxy && bar(used, used > 0.9 ? 'full' : '');
  };
  show($('#nodes .body'), table([
    ['Node', name],
    ['State', state],
    ['Version', (n) => n.release || count(null), 'version'],
    ['Calls/s', ofCalls((c) => rate(callRate(c))), 'number'],
    ['Read p99', ofCalls((c) => milliseconds(c.reads?.p99Ms)), 'number'],
    ['Write p99', ofCalls((c) => milliseconds(c.writes?.p99Ms)), 'number'],
    ['Errors/s', ofCalls(errors), 'number'],
    ...(proxies.length ? [['Connections', (n) => count(n.connections), 'number'], ['Lag', (n) => count(n.lagRevisions), 'number']] : []),
    ['Replicas', (n) => count(n.replicas), 'number'],
    ['Leaders', (n) => count(n.leaders), 'number'],
    ['Writes/s', (n) => rate(n.alive ? n.writesPerSecond : null), 'number'],
    ['Load', (n) => (n.loadResource ? `${n.loadPercent}% ${n.loadResource}` : count(null)), 'number'],
    ['Data', (n) => el('div', '', size(n.bytes), Number(n.incomingBytes) > 0 && el('p', 'muted', `+${size(n.incomingBytes)} incoming`)), 'number'],
    ['Disk used', (n) => size(n.diskUsed), 'number'],
    ['Free', (n) => size(n.diskFree), 'number'],
    ['', disk],
  ], [...ordered(status), ...proxies], (n) => n.nodeId, (n) => (n.alive ? '' : 'down')));
}

const maxJobs = 50;

// showJobs lists the jobs below the tenants' moves, which showStatus has listed.
export function showJobs({ jobs, plannerJobs, nodes }) {
  const name = (id) => nodes[id] || hexID(id);
  const all = [
    ...jobs.map((j) => job({
      title: `${j.kind} ${name(j.nodeId)}`, tag: j.state, done: j.groupsDone, total: j.groupsTotal,
      progress: `${count(j.groupsDone)} of ${plural(j.groupsTotal, 'group')}`,
    })),
    ...plannerJobs.slice(0, maxJobs).map((j) => plannerJob(j, name)),
  ];
  notice('#jobs', plannerJobs.length > maxJobs ? `${plural(plannerJobs.length - maxJobs, 'job')} not listed; see hawser job list.` : '');
  show($('#jobs .body'), ...all, !all.length && !$('#moves').hasChildNodes() && el('p', 'muted', 'No jobs are running.'));
}

export function showUnknownJobs(status) {
  const unserved = status.fence ? 'Jobs are unknown until the sequencer serves.' : 'Jobs are unknown without a quorum.';
  notice('#jobs', status.quorum ? 'The sequencer did not report its jobs in time.' : unserved);
  show($('#jobs .body'));
}

function tenantMove({ tenant, status }) {
  const { load, promotion, endpoints, error } = status;
  const comparing = promotion?.step === 'STEP_COMPARING' && `${plural(promotion.comparedKeys, 'key')} compared`;
  return job({
    title: `move into tenant ${tenant}`, tag: phaseOf(status).toLowerCase(), done: load?.doneBytes, total: load?.totalBytes,
    progress: [`From ${endpoints.join(', ')}`, progressOf(status), comparing].filter(Boolean).join(' · '), blocked: error,
  });
}

function plannerJob(j, name) {
  const title = [
    j.kind,
    j.rangeId !== '0' && `range ${j.rangeId}`,
    j.nodeId !== '0' && name(j.nodeId),
    j.targetNodeId !== '0' && `→ ${name(j.targetNodeId)}`,
  ].filter(Boolean).join(' ');
  const remaining = Number(j.remainingBytes);
  const total = Number(j.totalBytes);
  const left = `${size(remaining)}${total >= remaining && total > 0 ? ` of ${size(total)}` : ''} left`;
  const step = remaining ? `Step 1 of 2: copying, ${left}` : 'Step 2 of 2: switching replicas';
  return job({
    title, tag: j.reason, reason: j.detail, done: Math.max(total - remaining, 0), total, blocked: j.blocked,
    progress: j.kind === 'move' ? step : `${plural(j.remainingRanges, 'range')} and ${left}`,
  });
}

// job has a bar only if its total is known.
function job({ title, tag, reason, done, total, progress, blocked }) {
  const meter = Number(total) > 0 && Object.assign(el('progress'), { max: Number(total), value: Number(done), ariaLabel: 'Progress' });
  return keyed(title, el('div', 'job', el('strong', '', title), tag && el('span', 'tag', tag), reason && el('p', 'reason', reason), meter,
    el('p', 'muted', progress), blocked && el('p', 'warn', `Blocked: ${blocked}`)));
}
