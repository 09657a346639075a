package restore

import (
	"ottla.dev/ottla/internal/metadata/mirror"
)

// A standby is a link through which a cluster copies the topics of another cluster into read-only mirror topics, so
// that it can be promoted after a disaster. A restore keeps the records of these topics, but nothing about the link.
// Otherwise the restored cluster and the original could both copy the same source and claim the same promotion. The
// link's checkpoints would also be wrong, because they describe logs without the markers and gaps that a restore adds.
//
// The converter (metadata.go) drops the link's configs, as the table in package pseudotopic specifies. This file only
// lists the consequences, for the plan that the user sees.

// DroppedStandbys returns the names of the old cluster's standbys.
func (p *Plan) DroppedStandbys() []string { return mirror.Names(p.Old) }

// MadeWritable returns the mirror topics and read-only topics of the old cluster, which accept writes in the new
// cluster.
func (p *Plan) MadeWritable() (topics []string) {
	for t := range p.New.Topics() {
		if mirror.OfTopic(p.Old, t.ID).State.RejectsWrites() {
			topics = append(topics, t.Name)
		}
	}
	return topics
}
