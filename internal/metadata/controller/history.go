package controller

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/history"
)

// startHistory appends the history ID to the first records of a new cluster, which also stores pins from the start.
func (c *Controller) startHistory(env Env, recs []record.Metadata) []record.Metadata {
	if !c.cfg.RecordHistory {
		return recs
	}
	recs = append(recs, history.New(c.cfg.Incarnation, env.Now).Record())
	return append(recs, balance.Track(env.Image)...)
}

// endsRehearsal reports whether a request has history.EndRehearsalTag.
func endsRehearsal(req *kmsg.AssignReplicasToDirsRequest) (found bool) {
	req.UnknownTags.Each(func(tag uint32, _ []byte) { found = found || tag == history.EndRehearsalTag })
	return found
}

func endRehearsal(env Env) Result {
	result := Result{Response: kmsg.NewPtrAssignReplicasToDirsResponse()}
	if history.IsRehearsal(env.Image) {
		result.Records = []record.Metadata{history.EndRehearsal()}
	}
	return result
}
