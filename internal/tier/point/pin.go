package point

import (
	"context"
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
)

// Pin keeps a restore point from expiring, because a restored cluster reads the remote segments that the point names.
//
// A restore does not have to copy tiered records: the new cluster B can go on reading the objects of the old cluster A.
// If A still runs, its retention would delete them. But A deletes no segment that one of its points names, so B pins
// the point. A pin never lapses; `ottla restore --release` removes it.
type Pin struct {
	Cluster model.ClusterID // that wrote the point
	Point   ID
	By      model.ClusterID // the restored cluster
}

func pinPrefix(cluster model.ClusterID) string { return string(cluster) + "/backup/pins/" }

// Key returns the name of the Note (a small object) that stores the pin. The name has all fields, so a listing is
// enough to read the pins.
func (p Pin) Key() string { return pinPrefix(p.Cluster) + string(p.Point) + "/" + string(p.By) }

// Pins returns the pins on the points of a cluster.
func Pins(ctx context.Context, store objstore.Store, cluster model.ClusterID) (pins []Pin, _ error) {
	names, err := noteNames(ctx, store, pinPrefix(cluster))
	if err != nil {
		return nil, fmt.Errorf("listing the pins of backups: %w", err)
	}
	for _, name := range names {
		id, by, _ := strings.Cut(name, "/")
		pins = append(pins, Pin{Cluster: cluster, Point: ID(id), By: model.ClusterID(by)})
	}
	return pins, nil
}

// PinnedBy returns the clusters that have pinned a point, or nil.
func PinnedBy(pins []Pin, cluster model.ClusterID, id ID) (by []string) {
	for _, p := range pins {
		if p.Cluster == cluster && p.Point == id {
			by = append(by, string(p.By))
		}
	}
	return by
}
