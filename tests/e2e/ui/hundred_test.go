package ui

import "testing"

// hundredNodes draws a status and a map of a hundred nodes, of which the last is down, and keeps the
// measures of the result before a refresh can replace it.
const hundredNodes = `Promise.all([import('/ui/cluster.js'), import('/ui/rangemap.js')]).then(([cluster, map]) => {
	const nodes = Array.from({ length: 100 }, (_, i) => ({
		nodeId: String(i + 1), name: 'n' + (i + 1), role: 'voter', alive: i < 99, replicas: 3, leaders: 1, bytes: 1e9, diskUsed: 1e9, diskFree: 9e9 }));
	const status = { clusterId: '1', health: 'degraded', quorum: true, sequencerNodeId: '50', ranges: 100, failuresSurvived: 0, nodes, problems: [], unknown: [], rules: [] };
	const on = (first, n) => nodes.map((_, i) => Number((i + 100 - first) % 100 < n));
	const columns = nodes.map((_, i) => ({ start: btoa('key' + i), firstRangeId: String(i + 1), ranges: 1, bytes: 1, voters: on(i, 3), leaders: on(i, 1), learners: on(i, 0) }));
	cluster.showStatus(status);
	map.drawRangeMap({ nodeIds: nodes.map((n) => n.nodeId), columns }, status, -1);
	window.drawn = {
		first: [...document.querySelectorAll('#nodes strong')].slice(0, 3).map((e) => e.textContent).join(),
		height: Math.max(...['#nodes', '#ranges'].map((s) => document.querySelector(s).offsetHeight)),
	};
})`

func TestPanelsOfAHundredNodesFitTheWindow(t *testing.T) {
	cluster, p := startCluster(t), newPage(t)
	p.open(cluster.Members[0])
	p.await(shows("#nodes", "n1"))
	p.await(hundredNodes)
	p.await(`window.drawn.first === 'n50,n100,n1' && window.drawn.height <= innerHeight`)
}
