package copier_test

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/standby/copier"
	"ottla.dev/ottla/internal/test/wait"
)

func TestLeaderReportsWhatAResyncKeepsOfAnEarlierStop(t *testing.T) {
	for name, c := range map[string]struct {
		configs      map[string]string
		agreed, kept model.Offset
	}{
		"in a transaction":    {agreed: 2, kept: 1},
		"after a transaction": {agreed: 3, kept: 3},
		"compacted":           {configs: compacted(), agreed: 3, kept: model.NoOffset},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, c.configs, func(r *rig) {
				r.dst.write(records(0, "a"), transaction(1, 1, "b"), marker(1, 2, true), records(3, "lost"))
				at := mirror.PartitionEpoch{TopicIDPartition: first, LeaderEpoch: r.dst.leader().Role().Epoch}
				stop := mirror.Stop{Cause: mirror.Truncated, Agreed: c.agreed}
				r.dst.change(mirror.Change{Stops: []mirror.PartitionStop{{PartitionEpoch: at, Stop: stop}}})
				r.start()
				wait.Until(r.t, "the report", func() bool {
					report := r.report()
					return report.ID == first && report.Unstable != copier.Unknown
				})
				if kept := c.agreed - model.Offset(r.report().Unstable); kept != c.kept {
					r.t.Errorf("a resync keeps the offsets below %d, want %d", kept, c.kept)
				}
			})
		})
	}
}
