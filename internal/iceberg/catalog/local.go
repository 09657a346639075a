package catalog

import (
	"context"
	"errors"

	"ottla.dev/ottla/internal/iceberg"
)

// Local returns the catalog for code in the same process, such as a sink. No ACLs apply to it. The files of each table
// are accessed with the instance's credentials, and only inside that table's location.
func (c *Catalog) Local(ctx context.Context) (iceberg.Catalog, error) {
	if _, err := c.sessionInTime(ctx); err != nil {
		return nil, err
	}
	return local{c}, nil
}

type local struct{ catalog *Catalog }

// run calls an operation with a current session.
func (l local) run(
	ctx context.Context, operation func(context.Context, *session) (*iceberg.Table, error),
) (*iceberg.Table, error) {
	ctx, cancel := l.catalog.limit(ctx)
	defer cancel()
	s, err := l.catalog.session(ctx)
	if err != nil {
		return nil, err
	}
	return operation(ctx, s)
}

func (l local) CreateNamespace(ctx context.Context, namespace []string) error {
	_, err := l.run(ctx, func(ctx context.Context, s *session) (*iceberg.Table, error) {
		return nil, s.createNamespace(ctx, caller{}, namespace, namespaceEntry{Properties: map[string]string{}})
	})
	if errors.Is(err, iceberg.ErrAlreadyExists) {
		return nil
	}
	return err
}

// ListNamespaces returns the children of a namespace, or those at the top level.
func (l local) ListNamespaces(ctx context.Context, parent []string) (namespaces [][]string, err error) {
	_, err = l.run(ctx, func(_ context.Context, s *session) (*iceberg.Table, error) {
		paths, err := s.listNamespaces(parent)
		for _, path := range paths {
			id := identifierOf(path)
			namespaces = append(namespaces, append(id.Namespace, id.Name))
		}
		return nil, err
	})
	return namespaces, err
}

// ListTables returns the tables of a namespace.
func (l local) ListTables(ctx context.Context, namespace []string) (tables []iceberg.Identifier, err error) {
	_, err = l.run(ctx, func(ctx context.Context, s *session) (*iceberg.Table, error) {
		paths, err := s.listTables(ctx, caller{}, namespace)
		for _, path := range paths {
			tables = append(tables, identifierOf(path))
		}
		return nil, err
	})
	return tables, err
}

func (l local) CreateTable(ctx context.Context, namespace []string, req iceberg.CreateRequest) (*iceberg.Table, error) {
	return l.run(ctx, func(ctx context.Context, s *session) (*iceberg.Table, error) {
		return s.createTable(ctx, caller{}, namespace, req)
	})
}

func (l local) LoadTable(ctx context.Context, id iceberg.Identifier) (*iceberg.Table, error) {
	return l.run(ctx, func(ctx context.Context, s *session) (*iceberg.Table, error) {
		return s.loadTable(ctx, caller{}, id)
	})
}

func (l local) CommitTable(
	ctx context.Context, base *iceberg.Table, req iceberg.CommitRequest,
) (*iceberg.Table, error) {
	req.Identifier = &base.Identifier
	return l.run(ctx, func(ctx context.Context, s *session) (*iceberg.Table, error) {
		tables, err := s.commit(ctx, caller{}, []iceberg.CommitRequest{req})
		if err != nil {
			return nil, err
		}
		return tables[0], nil
	})
}
