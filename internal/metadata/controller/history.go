package controller

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/history"
)

// Nodes that have lost their disks can form an empty cluster with the same cluster ID, whose backups must not be
// confused with the lost cluster's. The first controller therefore writes a random history ID (package history). This
// file creates that record. It also ends a rehearsal, the mode in which a cluster that was restored as a test writes no
// backups and runs no connectors.

// startHistory appends the history ID to the first records of a new cluster.
func (c *Controller) startHistory(env Env, recs []record.Metadata) []record.Metadata {
	if !c.cfg.RecordHistory {
		return recs
	}
	recs = append(recs, history.New(c.cfg.Incarnation, env.Now).Record(), defaults.Record())
	// A new cluster records every manual replica assignment from the start, so the balancer may move all other
	// partitions.
	return append(append(recs, balance.Track(env.Image)...), balance.BirthRecord())
}

// endsRehearsal reports whether a request has ottlatag.EndRehearsal.
func endsRehearsal(req *kmsg.AssignReplicasToDirsRequest) (found bool) {
	req.UnknownTags.Each(func(tag uint32, _ []byte) { found = found || tag == ottlatag.EndRehearsal })
	return found
}

// endRehearsal makes a rehearsal an ordinary cluster. On an ordinary cluster it succeeds without a record, so the
// request can be repeated.
func endRehearsal(env Env) Result {
	result := Result{Response: kmsg.NewPtrAssignReplicasToDirsResponse()}
	if history.IsRehearsal(env.Image) {
		result.Records = []record.Metadata{history.EndRehearsal()}
	}
	return result
}
