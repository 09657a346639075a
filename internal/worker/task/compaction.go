package task

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/cleanup"
	"ottla.dev/ottla/internal/client/errclass"
)

// compaction has the settings that decide when a topic's tombstones are removed. A tombstoneWatch needs them to warn
// that a lagging sink may have missed a delete. A sink need not have the DescribeConfigs permission, so a topic whose
// config cannot be read is assumed to be compacted, with Kafka's default delete.retention.ms.
type compaction struct {
	cleanup.Config

	assumed bool // the config could not be read
	denied  bool // the request is denied or unsupported, so it is not repeated
}

func assumedCompaction() compaction {
	config := cleanup.Config{Compacts: true, DeleteRetention: cleanup.DefaultDeleteRetention, ReadAt: time.Now()}
	return compaction{Config: config, assumed: true}
}

// needsRequest reports whether the config must be read again. A denied request is not repeated, because each denial
// would appear in the brokers' logs.
func (c compaction) needsRequest() bool { return !c.denied && !c.IsCurrent() }

func describeCompaction(ctx context.Context, admin *kadm.Client, topic string) (compaction, error) {
	config, err := cleanup.Describe(ctx, admin, topic)
	switch {
	case errclass.Denied(err), errclass.Unsupported(err):
		c := assumedCompaction()
		c.denied = true
		return c, nil
	case err != nil:
		return compaction{}, fmt.Errorf("cannot read the config of topic %s: %w", topic, err)
	}
	return compaction{Config: config}, nil
}
