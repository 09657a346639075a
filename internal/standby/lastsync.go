package standby

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/standby/checkpoint"
	"ottla.dev/ottla/internal/standby/settings"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file makes a switch-over wait for a last synchronization of the settings: configs, ACLs, quotas and schemas.
//
// Settings are copied every 30 seconds. Say a producer registers a schema and writes a record with it just before the
// switch-over. The record is copied at once, and without its schema no consumer here could decode it. So the
// switch-over waits for a synchronization that has begun after the source's last records were written.
//
// That can take longer than an operation may. So the background work runs it, and the coordinator keeps a syncRequest
// while the command repeats its PromoteRequest.
//
// A switch-over is the planned promotion of a standby, with `ottla standby promote`. A failover cannot wait for the
// settings, because its source is lost.

const (
	// syncWait is how long one request waits for the settings, and syncPoll how often it checks them.
	syncWait = 3 * time.Second
	syncPoll = 10 * time.Millisecond
	// requestLifetime is how long a syncRequest is kept without another PromoteRequest. A PromoteRequest after that is
	// from another command, which needs a new synchronization.
	requestLifetime = 20 * time.Second
	// syncAttempts is how often a switch-over tries to copy the settings that it can do without.
	syncAttempts = 3
)

// syncs tracks the synchronizations of the settings, which are numbered from 1.
type syncs struct {
	// begun is the number of the latest synchronization, and ended the number of the latest that has a result.
	begun, ended int
	// progress describes how far the latest synchronization is. It is empty before its first long step.
	progress string
	// requests has the pending request of each switch-over, by the switch-over's topic patterns.
	requests map[string]syncRequest
}

func (s *syncs) begin() {
	s.begun++
	s.progress = ""
}

// A syncRequest records which synchronization a switch-over waits for.
type syncRequest struct {
	// after is the state that the source already had when the request was made.
	after *checkpoint.Checkpoint
	// first is the number of the first synchronization that begins after that. next is the number to wait for, which is
	// higher after a retry.
	first, next int
	renewed     time.Time
}

func (c *coordinator) noteProgress(step string, done, total int) {
	c.observe(func(o *observations) { o.syncs.progress = fmt.Sprintf("%s, %d of %d", step, done, total) })
}

// changeSyncRequest updates and renews this switch-over's syncRequest, and returns it. change gets a zero value if
// there is none, or if it has expired.
func (p *promotion) changeSyncRequest(change func(d *syncRequest, begun int)) (d syncRequest) {
	key := strings.Join(p.req.Topics, "\n")
	p.observe(func(o *observations) {
		// Replace the map, because copies of the observations are read without the lock.
		requests := map[string]syncRequest{}
		maps.Copy(requests, o.syncs.requests)
		maps.DeleteFunc(requests, func(_ string, d syncRequest) bool { return time.Since(d.renewed) > requestLifetime })
		d = requests[key]
		change(&d, o.syncs.begun)
		d.renewed = time.Now()
		requests[key] = d
		o.syncs.requests = requests
	})
	return d
}

// requestSync makes sure that a synchronization begins, or has begun, after the source's topics reached a state.
func (p *promotion) requestSync(state *checkpoint.Checkpoint, topics []topic) syncRequest {
	return p.changeSyncRequest(func(d *syncRequest, begun int) {
		// An earlier request stays valid while the source has not changed. A synchronization that is already running
		// does not count, because it may have read the source too early.
		if d.first == 0 || len(topics) > 0 && !d.after.Equal(state, idsOf(topics)) {
			*d = syncRequest{after: state, first: begun + 1, next: begun + 1}
			p.settingsDue.Raise()
		}
	})
}

// beginLastSync requests the synchronization early if the source has been read once. It then overlaps with the second
// read, which shortens the applications' downtime.
func (p *promotion) beginLastSync(topics []topic) {
	// quietState is the source's state at the first of the two reads that must be equal (readFinal).
	if first := p.observed().quietState; first != nil && p.req.Execute {
		p.requestSync(first, topics)
	}
}

// awaitLastSync waits up to syncWait for a synchronization after the source's final state. It returns the reasons why
// the topics cannot be promoted yet, or nothing.
func (p *promotion) awaitLastSync(ctx context.Context, final *checkpoint.Checkpoint, topics []topic) []string {
	if !p.req.Execute {
		return nil
	}
	var seen observations
	for range retry.Every(syncPoll).Within(syncWait).Loop(ctx) {
		d := p.requestSync(final, topics)
		seen = p.observed()
		if seen.syncs.ended >= d.next {
			// A blocker, such as a missing schema or denial, holds up the promotion. Any other problem is retried, and
			// is only a warning after the last attempt.
			blockers := seen.blockers()
			isLastAttempt := seen.syncs.ended-d.first+1 >= syncAttempts
			if len(blockers) > 0 || len(seen.settings.Problems) == 0 || isLastAttempt {
				// Clear the request. After a blocker, the command's next PromoteRequest then starts another
				// synchronization.
				p.changeSyncRequest(func(d *syncRequest, _ int) { *d = syncRequest{} })
				return blockers
			}
			p.changeSyncRequest(func(d *syncRequest, _ int) { d.next = seen.syncs.ended + 1 })
			p.settingsDue.Raise()
		}
	}
	waiting := "the settings are being copied"
	if seen.syncs.progress != "" {
		waiting += ": " + seen.syncs.progress
	}
	return append(seen.blockers(), waiting)
}

// blockers returns why the last synchronization does not allow a switch-over.
func (o observations) blockers() []string {
	if o.settingsErr != nil {
		return []string{"the settings have not been copied: " + o.settingsErr.Error()}
	}
	return distinct(o.settings.Blockers)
}

// leavesMirrors reports whether the standby has mirror topics after the promotion.
func (p *promotion) leavesMirrors() bool {
	return len(where(p.topics(), topic.isMirror)) > len(p.mirrors())
}

// importWarnings returns a warning if a promotion of only some topics leaves the schema registry closed to new schemas.
func (p *promotion) importWarnings() []string {
	if len(p.def.Registry) == 0 || p.ends() || !p.leavesMirrors() {
		return nil
	}
	return []string{"this cluster's schema registry stays in IMPORT mode, and rejects new schemas, " +
		"until the last mirror topic is promoted"}
}

// principalWarnings warns of the ACLs for roles that have no effect here. A synchronization usually gives that
// warning. This covers a coordinator that has never read the source's ACLs, because it started after the source was
// lost.
func (p *promotion) principalWarnings() []string {
	if p.observed().settings.ACLs > 0 {
		return nil
	}
	return settings.PrincipalWarnings(p.localACLs(), p.authorizer())
}

// skipSourceIDs raises the first ID of this cluster's schema registry beyond the IDs that the source's registry has or
// will have. Mirrored records can refer to schemas that were not copied, and a standby that gets another mirror imports
// more schemas.
func (c *coordinator) skipSourceIDs(ctx context.Context) error {
	return c.write(ctx, func(ctx context.Context) error {
		// The promotion that ends a standby has set the first ID itself.
		if def, _ := mirror.Find(c.broker.Image(), c.name); def.Ended {
			return nil
		}
		// A promotion without topics changes only the first schema ID. LeapBeyond derives from the clock an ID that the
		// source cannot have reached.
		order := mirror.Promotion{FirstSchemaID: int(gap.LeapBeyond(nil, c.broker.Clock().Latest()).SchemaID)}
		return c.change(ctx, mirror.Change{Promote: &order})
	})
}
