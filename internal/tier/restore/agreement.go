package restore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
)

// Each node of a restore writes two objects, under the prefix of the old cluster:
//
//	OLD/restore/NEW/NODE.claim   the Agreement, before the node writes to its disks
//	OLD/restore/NEW/NODE.done    the same, when they are complete
//
// Stores do not reliably support conditional writes. So a node writes its claim and then lists the claims,
// and withdraws if a rival restore has appeared. Of two rivals, at least the later one sees the other.
const (
	claimSuffix = ".claim"
	doneSuffix  = ".done"

	agreementVersion = 1
	// storeAgreementVersion is for a point with a cluster-wide store. A release that knows only agreementVersion
	// would give its node the old cluster's store.
	storeAgreementVersion = 2

	// joinWindow is how long after its last activity an unfinished restore is continued by other nodes.
	// Without a limit, a forgotten attempt would bring back its old point after a real disaster.
	joinWindow = 24 * time.Hour
)

// Agreement holds everything about a restore that could differ between two nodes or two runs.
type Agreement struct {
	Version int             `json:"version"`
	Cluster model.ClusterID `json:"cluster"` // of the new cluster
	Source  model.ClusterID `json:"source"`
	Point   point.ID        `json:"point"`
	Created time.Time       `json:"created"`
	Layout

	// Topics limits the restore to these topics and the internal ones, unless it is empty.
	Topics []string `json:"topics,omitempty"`
	// Secrets is set if the point's encrypted secrets are restored.
	Secrets bool `json:"secrets"`
	// Download is set if tiered records are copied to the disks, instead of staying where they are.
	Download bool `json:"download"`
	// NoExpiry is set if the topics get retention.ms=-1.
	NoExpiry bool `json:"no_expiry"`
	// Tiering is set if the new cluster has tiered storage.
	Tiering bool `json:"tiering"`
	// Store is the cluster-wide store of the new cluster, or nil.
	Store *config.Store `json:"store,omitempty"`

	// These properties apply only if the number of brokers changes.
	ReplicationFactor         int32 `json:"replication_factor"`
	InternalReplicationFactor int32 `json:"internal_replication_factor"`
	MinInsync                 int32 `json:"min_insync_replicas"`
}

func restorePrefix(source model.ClusterID) string { return string(source) + "/restore/" }

func (a *Agreement) key(node model.NodeID, suffix string) string {
	return fmt.Sprintf("%s%s/%d%s", restorePrefix(a.Source), a.Cluster, node, suffix)
}

func (a *Agreement) put(ctx context.Context, store objstore.Store, node model.NodeID, suffix string) error {
	text, err := json.Marshal(a)
	if err != nil {
		return err
	}
	if err := objstore.PutBytes(ctx, store, a.key(node, suffix), text); err != nil {
		return fmt.Errorf("the nodes of a restore coordinate through the store, which must be writable: %w", err)
	}
	return nil
}

// An attempt is a restore as the store records it.
type attempt struct {
	Agreement
	done   []model.NodeID
	active time.Time // when its newest object was written
	keys   []string
}

// remaining returns the nodes that are not prepared yet.
func (t *attempt) remaining() []model.NodeID {
	return slices.DeleteFunc(t.Nodes(), func(id model.NodeID) bool { return slices.Contains(t.done, id) })
}

// open reports whether further nodes may join the attempt.
func (t *attempt) open(now time.Time) bool {
	return len(t.remaining()) > 0 && now.Sub(t.active) < joinWindow
}

// listAttempts returns the restores of a cluster's points, oldest first.
func listAttempts(ctx context.Context, store objstore.Store, source model.ClusterID) ([]*attempt, error) {
	var all []*attempt
	byCluster := map[string]*attempt{}
	for object, err := range store.List(ctx, restorePrefix(source)) {
		if err != nil {
			return nil, err
		}
		cluster, name, _ := strings.Cut(strings.TrimPrefix(object.Key, restorePrefix(source)), "/")
		number, suffix, _ := strings.Cut(name, ".")
		node, err := strconv.ParseInt(number, 10, 32)
		if err != nil {
			continue
		}
		t := byCluster[cluster]
		if t == nil {
			t, err = readAttempt(ctx, store, object.Key)
			if errors.Is(err, objstore.ErrNotFound) { // the claim was just withdrawn
				continue
			}
			if err != nil {
				return nil, err
			}
			byCluster[cluster] = t
			all = append(all, t)
		}
		t.keys = append(t.keys, object.Key)
		if object.Modified.After(t.active) {
			t.active = object.Modified
		}
		if "."+suffix == doneSuffix {
			t.done = append(t.done, model.NodeID(node))
		}
	}
	slices.SortStableFunc(all, func(a, b *attempt) int { return a.Created.Compare(b.Created) })
	return all, nil
}

func readAttempt(ctx context.Context, store objstore.Store, key string) (*attempt, error) {
	text, err := objstore.GetBytes(ctx, store, key)
	if err != nil {
		return nil, err
	}
	t := &attempt{}
	if err := json.Unmarshal(text, &t.Agreement); err != nil {
		return nil, fmt.Errorf("%s is corrupt; delete it from the store: %w", key, err)
	}
	if t.Version != agreementVersion && t.Version != storeAgreementVersion {
		return nil, fmt.Errorf("%s has version %d; restore with the release that wrote it", key, t.Version)
	}
	if len(t.Brokers) == 0 || len(t.Controllers) == 0 {
		return nil, fmt.Errorf("%s is corrupt: it lists no nodes; delete it from the store", key)
	}
	return t, nil
}
