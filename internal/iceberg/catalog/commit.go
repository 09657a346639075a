package catalog

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/iceberg"
)

const (
	maxTablesPerCommit = 100
	// maxDefinitionsPerCommit bounds the time of a commit, which compares each new schema, partition spec and sort
	// order with all earlier ones. A limit on all updates would reject Java's expiry, which sends one per snapshot.
	maxDefinitionsPerCommit = 1000
	cleanupTimeout          = 10 * time.Second
)

// A version is the next version of a table, before the catalog has it.
type version struct {
	id       iceberg.Identifier
	base     *iceberg.Table // nil for a new table
	metadata *iceberg.Metadata
	next     tableEntry // its Metadata is empty until the file has been written
}

func (v *version) changes() bool { return v.base == nil || v.base.Metadata != v.metadata }

// check returns an error unless the version can follow the current state.
func (v *version) check(current *state) error {
	if v.base == nil {
		if err := current.checkVacant(v.id); err != nil {
			return err
		}
		return current.checkUnshared(v.id, v.next.Location)
	}
	if current.tables[tablePath(v.id)].Metadata != v.base.MetadataLocation {
		return errChanged
	}
	return nil
}

// commit applies the requests to their tables, all or none. Each must have an identifier. If a table changes
// meanwhile, its requirements are checked again, so only a requirement that does not hold is a conflict.
func (s *session) commit(
	ctx context.Context, by caller, requests []iceberg.CommitRequest,
) (tables []*iceberg.Table, err error) {
	if err := checkCommits(requests); err != nil {
		return nil, err
	}
	err = s.untilStable(ctx, func() error {
		versions := make([]*version, len(requests))
		for i, req := range requests {
			versions[i], err = s.prepareCommit(ctx, by, req)
			if err != nil {
				return err
			}
		}
		tables, err = s.publish(ctx, versions)
		return err
	})
	if errors.Is(err, iceberg.ErrAlreadyExists) { // another commit has created the table first
		return nil, fail(iceberg.ErrConflict, "Requirement failed: table already exists")
	}
	return tables, err
}

func checkCommits(requests []iceberg.CommitRequest) error {
	if len(requests) == 0 || len(requests) > maxTablesPerCommit {
		return invalid("a transaction must change 1 to %d tables", maxTablesPerCommit)
	}
	seen := map[string]bool{}
	for _, req := range requests {
		if req.Identifier == nil {
			return invalid("each change of a transaction must have an identifier")
		}
		if err := checkIdentifier(*req.Identifier); err != nil {
			return err
		}
		if seen[tablePath(*req.Identifier)] {
			return invalid("the transaction has several changes of table %s; combine them", req.Identifier)
		}
		seen[tablePath(*req.Identifier)] = true
	}
	if n := countDefinitions(requests); n > maxDefinitionsPerCommit {
		return invalid("a commit may add at most %d schemas, partition specs and sort orders, but this one adds %d; "+
			"split it", maxDefinitionsPerCommit, n)
	}
	return nil
}

func countDefinitions(requests []iceberg.CommitRequest) (n int) {
	for _, req := range requests {
		for _, update := range req.Updates {
			switch update.Action {
			case iceberg.ActionAddSchema, iceberg.ActionAddSpec, iceberg.ActionAddSortOrder:
				n++
			}
		}
	}
	return n
}

func (s *session) prepareCommit(ctx context.Context, by caller, req iceberg.CommitRequest) (*version, error) {
	id := *req.Identifier
	if slices.ContainsFunc(req.Requirements, func(r iceberg.Requirement) bool {
		return r.Type == iceberg.RequireCreate
	}) {
		m, err := iceberg.Apply(nil, "", req, time.Now())
		if err != nil {
			return nil, err
		}
		return s.prepareCreation(ctx, by, id, m)
	}
	entry, err := s.findTable(ctx, by, id)
	if err != nil {
		return nil, err
	}
	if err := by.require(ctx, onTable(kmsg.ACLOperationWrite, id)); err != nil {
		return nil, err
	}
	base, err := s.read(ctx, id, entry)
	if err != nil {
		return nil, err
	}
	m, err := iceberg.Apply(base.Metadata, base.MetadataLocation, req, time.Now())
	if err != nil {
		return nil, err
	}
	next := tableEntry{Location: entry.Location, Topics: topicsOf(m, entry.Topics)}
	return &version{id: id, base: base, metadata: m, next: next}, checkPaths(m, entry.Location)
}

// publish writes the metadata files of the versions, and makes them current in one transaction.
func (s *session) publish(ctx context.Context, versions []*version) (tables []*iceberg.Table, err error) {
	edits, written, err := s.writeVersions(ctx, versions)
	if err == nil && len(edits) > 0 {
		err = s.store.update(ctx, func(current *state, _ *header) ([]edit, error) {
			return edits, checkVersions(current, versions)
		})
	}
	if errors.Is(err, iceberg.ErrCommitUnknown) { // the files may be in use
		return nil, err
	}
	if err != nil {
		s.deleteFiles(ctx, written)
		return nil, err
	}
	for _, v := range versions {
		table := v.base
		if v.changes() {
			table = named(s.warehouse.remember(v.next, v.metadata), v.id)
		}
		tables = append(tables, table)
		s.deleteFiles(ctx, v.obsoleteFiles())
	}
	return tables, nil
}

func (s *session) writeVersions(ctx context.Context, versions []*version) (edits []edit, written []string, err error) {
	for _, v := range versions {
		if !v.changes() {
			continue
		}
		previous := ""
		if v.base != nil {
			previous = v.base.MetadataLocation
		}
		v.next.Metadata, err = s.warehouse.writeMetadata(ctx, v.metadata, previous)
		if err != nil {
			return nil, written, err
		}
		written = append(written, v.next.Metadata)
		edits = append(edits, tableEdit(v.id, &v.next))
	}
	return edits, written, nil
}

func checkVersions(current *state, versions []*version) error {
	for i, v := range versions {
		if err := v.check(current); err != nil {
			return err
		}
		for _, other := range versions[:i] {
			if overlap(v.next.Location, other.next.Location) {
				return invalid("the locations of the tables %s and %s overlap", other.id, v.id)
			}
		}
	}
	return nil
}

// obsoleteFiles returns the metadata files that the table's properties want deleted after the commit. The log of a
// registered table can name files anywhere, which are not the catalog's to delete.
func (v *version) obsoleteFiles() []string {
	if v.base == nil || !v.changes() {
		return nil
	}
	files := iceberg.ObsoleteMetadataFiles(v.base.Metadata, v.metadata)
	return slices.DeleteFunc(files, func(file string) bool { return !within(file, v.next.Location) })
}

// deleteFiles removes metadata files that nothing refers to. A failure does not change the outcome of a commit.
func (s *session) deleteFiles(ctx context.Context, files []string) {
	if len(files) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	if err := s.warehouse.files.Delete(ctx, files...); err != nil {
		s.log.Warn("cannot delete unused metadata files", "file", files[0], "error", err)
	}
}
