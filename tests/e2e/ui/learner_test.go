package ui

import (
	"fmt"
	"testing"
)

// forgottenLearner draws two voters and a learner that has caught up, and keeps the texts of the result
// before a refresh can replace it.
const forgottenLearner = `Promise.all([import('/ui/cluster.js'), import('/ui/rangemap.js')]).then(([cluster, map]) => {
	const nodes = ['voter', 'voter', 'learner'].map((role, i) => ({ nodeId: String(i + 1), name: 'n' + (i + 1), role, alive: true, replicas: 1 }));
	const status = { clusterId: '1', health: 'degraded', quorum: true, ranges: 1, underReplicatedRanges: 1, nodes, problems: [], unknown: [], rules: [],
		failuresSurvived: 0, metaFailuresSurvived: 0, rangeFailuresSurvived: 0, failuresWanted: 1 };
	const columns = [{ start: '', firstRangeId: '1', ranges: 1, bytes: 1, voters: [1, 1, 0], leaders: [1, 0, 0], learners: [0, 0, 1] }];
	cluster.showStatus(status);
	map.drawRangeMap({ nodeIds: nodes.map((n) => n.nodeId), columns }, status, -1);
	window.drawn = { summary: document.querySelector('#summary').textContent, noVote: %s, copying: %s };
})`

func TestLearnerIsNeitherAVoterNorCopying(t *testing.T) {
	cluster, p := startCluster(t), newPage(t)
	p.open(cluster.Members[0])
	p.await(shows("#nodes", "n1"))
	p.await(fmt.Sprintf(forgottenLearner, painted("#ranges", "no-vote"), painted("#ranges", "learner")))
	p.await(`['2 of 2 up', '1 learner without a vote', 'should be 1'].every((text) => window.drawn.summary.includes(text))`)
	p.await(`window.drawn.noVote && !window.drawn.copying`)
}
