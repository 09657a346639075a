package standby

import (
	"context"
	"errors"
	"math"
	"net"
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

func TestUnknownLaterWritesAreAProblemOnlyIfTheSourceMayBeRunning(t *testing.T) {
	for name, c := range map[string]struct {
		source, topic error
		want          condition.State
	}{
		"refused":         {source: &net.OpError{Op: "dial", Err: errors.New("refused")}, want: condition.Idle},
		"no such host":    {source: &net.OpError{Op: "dial", Err: &net.DNSError{}}, want: condition.Idle},
		"silent":          {source: errNoResponse, want: condition.Idle},
		"another cluster": {source: errOtherCluster, want: condition.Idle},
		"slow":            {topic: context.DeadlineExceeded, want: condition.Idle},
		"no leader":       {topic: kerr.LeaderNotAvailable, want: condition.Idle},
		"password":        {source: kerr.SaslAuthenticationFailed, want: condition.Degraded},
		"certificate": {
			source: &net.OpError{Op: "remote error", Err: errors.New("expired")},
			want:   condition.Degraded,
		},
		"keytab": {source: os.ErrNotExist, want: condition.Degraded},
		"rights": {topic: kerr.TopicAuthorizationFailed, want: condition.Degraded},
	} {
		w := newWorld(func(w *world) { w.topic.State = mirror.Promoted })
		s := statusInput{now: time.Now(), def: mirror.Standby{Ended: true}, topics: []topic{w.topic}}
		s.sourceErr = c.source
		s.later = map[model.UUID]laterUse{w.topic.id: {unknown: c.topic}}
		status := s.status(false)
		isReported := (status.Cause != "") != (len(status.Warnings) > 0) && status.Topics[0].LaterWritesUnknown != ""
		if status.State != c.want || !isReported || !math.IsNaN(measure(status, s.now).laterWrites) {
			t.Errorf("%s: got %+v, want %s", name, status, c.want)
		}
	}
}
