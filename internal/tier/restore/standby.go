package restore

import (
	"ottla.dev/ottla/internal/metadata/mirror"
)

// A restore keeps nothing about standbys. Two clusters must not copy the same source or claim the same promotion, and
// the checkpoints describe logs without the restore's markers and gaps. The converter leaves out the configs of
// package mirror, like all others that belong to no topic.

// DroppedStandbys returns the names of the old cluster's standbys.
func (p *Plan) DroppedStandbys() []string { return mirror.Names(p.Old) }

// MadeWritable returns the mirror and read-only topics, which are ordinary ones in the new cluster.
func (p *Plan) MadeWritable() (topics []string) {
	for t := range p.New.Topics() {
		if mirror.OfTopic(p.Old, t.ID).State.RejectsWrites() {
			topics = append(topics, t.Name)
		}
	}
	return topics
}
