package restclient

import "context"

// IdentityPath is where a registry names its cluster.
const IdentityPath = "/v1/metadata/id"

// identity is how a worker or a registry names its cluster.
type identity struct {
	OfWorker string `json:"kafka_cluster_id"`

	ID    string
	Scope struct{ Clusters map[string]string }
}

func clusterID(ctx context.Context, call Call, path string) (string, error) {
	found, err := get[identity](ctx, call, path)
	if found.ID != "" && found.ID == found.Scope.Clusters["kafka-cluster"] {
		return found.ID, nil
	}
	return found.OfWorker, err
}

// ClusterID returns the ID of the worker's cluster.
func (c Connect) ClusterID(ctx context.Context) (string, error) { return clusterID(ctx, c.Call, "/") }

// ClusterID returns the ID of the cluster that an Ottla registry belongs to, which it repeats as its own. It returns ""
// for any other registry, which may serve many clusters.
func (r Registry) ClusterID(ctx context.Context) (string, error) {
	return clusterID(ctx, r.Call, IdentityPath)
}
