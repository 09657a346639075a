package worker

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/catalog"
)

// Catalog is the cluster's Iceberg catalog, as *catalog.Catalog has it.
type Catalog interface {
	Local(ctx context.Context) (iceberg.Catalog, error)
	Report(ctx context.Context, topic string) (catalog.Report, error)
}

// IcebergCatalog gives the Iceberg sink the cluster's own catalog. It is not part of connect.Host, because its types
// are internal.
func (h host) IcebergCatalog(ctx context.Context) (iceberg.Catalog, error) {
	if h.rt.cfg.Iceberg == nil {
		return nil, catalog.ErrNoCatalog
	}
	if h.rt.cfg.Owners != nil { // no ACLs apply to the local catalog
		need := httpauth.Permission{Level: httpauth.AlterCluster}
		switch isAllowed, err := h.allowed(ctx, need); {
		case err != nil:
			return nil, fmt.Errorf("%w: cannot check the owner's permissions: %w", iceberg.ErrUnavailable, err)
		case !isAllowed:
			return nil, fmt.Errorf("%s is not authorized: the cluster's catalog requires %s of a connector's owner",
				h.prepared.owner.Principal, need)
		}
	}
	return h.rt.cfg.Iceberg.Local(ctx)
}

// getTables describes the cluster's Iceberg catalog, and its tables that hold a topic.
func (w *Worker) getTables(r request) (int, any, error) {
	if w.cfg.Iceberg == nil {
		return 0, nil, reject(http.StatusNotFound, "%v", catalog.ErrNoCatalog)
	}
	report, err := w.cfg.Iceberg.Report(r.Context(), r.PathValue("topic"))
	if errors.Is(err, catalog.ErrNoCatalog) {
		return 0, nil, reject(http.StatusNotFound, "%v", err)
	}
	if err != nil {
		return 0, nil, reject(http.StatusServiceUnavailable, "Iceberg: %v", err)
	}
	return http.StatusOK, report, nil
}
