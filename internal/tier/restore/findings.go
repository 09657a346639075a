package restore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
)

// findings describes the losses that one broker has found in a restore point, by subject, such as a partition's name.
// Apart from the point and the options that all nodes share, the restored logs depend only on these losses.
//
// Suppose that node 1 is restored, an object is then corrupted, and node 2 is restored with --skip-damaged. Node 2 has
// a gap where node 1 has records, and replication never notices, since it compares only offsets and epochs. So each
// broker stores its findings in the object store, and fails if they contradict the findings of another broker.
type findings map[string]string

const noLoss = "no loss"

func (w *writer) findings(replicas []*replica) findings {
	f := findings{model.TxnTopic: describeLosses(w.state.damage)}
	for _, r := range replicas {
		f[r.Name().String()] = describeLosses(r.damage)
	}
	// A lost list of partitions also changes the metadata and __ottla_tier.
	f["the list of partitions"] = describeLosses(w.source.lost)
	for tp, end := range w.remoteEnds {
		f["the remote segments of "+tp.String()] = fmt.Sprintf("no damage before offset %d", end)
	}
	return f
}

// describeLosses returns a comparable text for the losses. It leaves out the objects and causes, which do not change a
// log.
func describeLosses(damage []point.Damage) string {
	var losses []string
	for _, d := range point.SortDamage(damage) {
		if d.IsLoss() {
			losses = append(losses, fmt.Sprintf("lost %s %s [%d, %d)", d.Lost, d.Name(), d.Start, d.End))
		}
	}
	if losses == nil {
		return noLoss
	}
	return strings.Join(losses, ", ")
}

func (a *Agreement) findingsPrefix() string {
	return fmt.Sprintf("%s/findings/%s/", a.Source, a.Cluster)
}

// agreeOn stores the node's findings, and returns an error if the findings of another node contradict them.
func (p *Plan) agreeOn(ctx context.Context, own findings) error {
	if len(p.Brokers) == 1 {
		return nil
	}
	// Compare before storing, so that a rejected node leaves nothing behind and can try again after a repair.
	stored, err := p.compareFindings(ctx, own)
	if err != nil || stored {
		return err
	}
	text, err := json.Marshal(own)
	if err != nil {
		return err
	}
	if err := objstore.PutBytes(ctx, p.req.Store, fmt.Sprint(p.findingsPrefix(), p.Node), text); err != nil {
		return err
	}
	// Compare again after storing: of two nodes that finish together, at least the later then sees the other.
	_, err = p.compareFindings(ctx, own)
	return err
}

// compareFindings returns ErrDiverged if any stored findings differ from own on a subject that both have. It also
// reports whether an earlier run on this node has stored its findings.
func (p *Plan) compareFindings(ctx context.Context, own findings) (stored bool, _ error) {
	for object, err := range p.req.Store.List(ctx, p.findingsPrefix()) {
		if err != nil {
			return false, err
		}
		text, err := objstore.GetBytes(ctx, p.req.Store, object.Key)
		if err != nil {
			return false, err
		}
		var other findings
		if err := json.Unmarshal(text, &other); err != nil {
			return false, fmt.Errorf("%s is corrupt; cancel with --abandon, and restore all nodes again: %w",
				object.Key, err)
		}
		node := strings.TrimPrefix(object.Key, p.findingsPrefix())
		stored = stored || node == fmt.Sprint(p.Node)
		for _, subject := range slices.Sorted(maps.Keys(own)) {
			if theirs, ok := other[subject]; ok && theirs != own[subject] {
				return false, fmt.Errorf("%w: in %s, node %s found %s, but this run found %s. Repair new damage, "+
					"or cancel with --abandon and restore all nodes again",
					ErrDiverged, subject, node, theirs, own[subject])
			}
		}
	}
	return stored, nil
}

// ErrDiverged means that two nodes have found different damage.
var ErrDiverged = errors.New("the replicas would differ, because objects have changed during the restore")
