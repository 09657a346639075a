package settings

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/restclient"
)

// This file copies schemas over the REST API, from a registry that has no topic to mirror, such as a hosted registry.
//
// A record names its schema by ID, and mirrored records keep their bytes. So the source's schema 42 must be schema 42
// here too. This cluster's registry is therefore in IMPORT mode while there are mirror topics: it accepts schemas with
// given IDs, and rejects ordinary registrations, which could take an ID that the source assigns later. A copied ID
// stays readable even if the source deletes its schema permanently, because mirrored records may still have it.

const (
	importMode = "IMPORT"
	// replacedSubject is a subject in each context that keeps the copied schemas whose version numbers the source has
	// reused. A schema's version number there is its ID.
	replacedSubject = "_ottla_replaced"
	// compareTimeout is how long a plan looks for conflicts with the schemas that this cluster's registry already has.
	compareTimeout = 5 * time.Second
	// withoutRegistry is how `ottla standby create` removes the registry properties.
	withoutRegistry = "with --no-registry"
)

// FinishSchemas takes this cluster's registry out of IMPORT mode, so that it accepts new schemas. It uses neither
// Source nor Local, and can be repeated.
func FinishSchemas(ctx context.Context, cfg Config) error {
	if len(cfg.Standby.Registry) == 0 {
		return nil
	}
	l, err := loadInventory(ctx, cfg.Store)
	if err != nil || len(l.importing) == 0 {
		return err
	}
	// Raise the next schema ID first. Otherwise a new schema could get an ID that mirrored records use for another
	// schema.
	if cfg.SkipSourceIDs != nil {
		if err := cfg.SkipSourceIDs(ctx); err != nil {
			return fmt.Errorf("this cluster's registry stays in IMPORT mode until its first ID is raised: %w", err)
		}
	}
	target, err := cfg.openRegistry(targetPrefix)
	if err != nil {
		return err
	}
	defer target.close()
	for _, qualifier := range l.importing {
		if err := target.ForceMode(ctx, qualifier, "READWRITE"); err != nil {
			return fmt.Errorf("this cluster's registry is still in IMPORT mode, and rejects new schemas: %w", err)
		}
	}
	l.importing = nil
	return l.save(ctx)
}

// IsImporting reports whether the standby has left this cluster's registry in IMPORT mode. Unlike FinishSchemas, it may
// be called during a Sync.
func IsImporting(ctx context.Context, cfg Config) (bool, error) {
	l, err := loadInventory(ctx, cfg.Store)
	return err == nil && len(l.importing) > 0, err
}

// A schemaRun is the part of a run that copies a registry.
type schemaRun struct {
	*run
	round          RegistryRound
	source, target registry
	want, have     map[versionKey]version // in the source, and in this cluster
	aliases        []string               // of the source
}

// copySchemas imports the missing versions, and then copies deletions and configs.
func (r *run) copySchemas(ctx context.Context) (err error) {
	if has(r.Topics, "_schemas") {
		return errors.New("the topic _schemas is mirrored, so this cluster's registry is read-only: " +
			"exclude that topic, or run `ottla standby create` " + withoutRegistry)
	}
	isComplete := false // this cluster's registry is known to have all of the source's schemas
	failed := findings{}
	// A failure blocks a switch-over only if a schema may be missing. Records stay readable without the deletions and
	// the configs.
	defer func() {
		r.summary.Problems = append(r.summary.Problems, failed.messages()...)
		if isComplete {
			return
		}
		if err != nil {
			r.block("schemas", err.Error(), withoutRegistry)
		}
		for _, message := range failed.messages() {
			r.block("schemas", message, withoutRegistry)
		}
	}()
	s := &schemaRun{run: r, round: r.Registry}
	s.round.Memory = cmp.Or(s.round.Memory, new(RegistryMemory))
	s.round.Memory.pacer.beginRound()
	if s.source, err = r.openPaced("", &s.round.Memory.pacer); err != nil {
		return err
	}
	defer s.source.close()
	if s.target, err = r.openRegistry(targetPrefix); err != nil {
		return err
	}
	defer s.target.close()
	if r.dry {
		return s.plan(ctx, failed)
	}
	if err := s.readBoth(ctx); err != nil {
		return err
	}
	imports := s.chooseImports(failed)
	if len(failed) > 0 || len(s.replacedBy(imports)) > 0 {
		// Make the next run compare all versions. This is saved before the first change, after which this run may be
		// interrupted.
		s.inventory.matched = false
	}
	err = s.importAll(ctx, imports, failed)
	// If there was nothing to import, an error is only about IMPORT mode, and no schema is missing.
	isComplete = len(failed) == 0 && (err == nil || len(imports) == 0)
	s.inventory.matched = isComplete
	if err != nil {
		return err
	}
	undeleted := findings{}
	err = s.copyDeletions(ctx, undeleted)
	r.summary.Problems = append(r.summary.Problems, undeleted.messages()...)
	if err != nil {
		return err
	}
	return s.copySchemaConfigs(ctx)
}

// plan is the dry run. It checks that both registries respond, and looks for conflicts between their schemas.
func (s *schemaRun) plan(ctx context.Context, failed findings) error {
	if _, err := s.source.EverySubject(ctx); err != nil {
		return fmt.Errorf("the source's registry: %w", err)
	}
	own, err := s.target.EverySubject(ctx)
	if err != nil {
		return fmt.Errorf("this cluster's registry: %w", err)
	}
	// Schemas can conflict only if this cluster's registry has some of its own. A standby that has begun to import
	// reports conflicts in its status.
	if len(own) == 0 || len(s.inventory.importing) > 0 {
		return nil
	}
	comparing, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	err = s.readBoth(comparing)
	switch {
	case err == nil:
		s.chooseImports(failed)
	case comparing.Err() != nil:
		s.warnOf("the status will show whether these subjects of this cluster's registry conflict with the source's",
			own)
		return nil
	}
	return err
}

// readBoth reads this cluster's registry, and then the source's. In that order, the versions that are already copied
// need not be requested from the source again.
func (s *schemaRun) readBoth(ctx context.Context) error {
	target, err := s.target.read(ctx, nil, s.progressOf("reading this cluster's subjects"))
	if err != nil {
		return fmt.Errorf("this cluster's registry: %w", err)
	}
	copied := maps.Clone(target.versions)
	// A local version can stand in for the source's only if the standby has imported it, and the last run has found no
	// difference (matched).
	maps.DeleteFunc(copied, func(_ versionKey, v version) bool { return !s.inventory.matched || !s.hasCreated(v) })
	source, err := s.source.read(ctx, copied, s.progressOf("reading the source's subjects"))
	if err != nil {
		return fmt.Errorf("the source's registry: %w", err)
	}
	s.have = target.versions
	s.want = source.versions
	s.aliases = source.aliases
	return nil
}

func (s *schemaRun) progressOf(name string) (progress func(done, total int)) {
	return func(done, total int) { s.Progress(name, done, total) }
}

func (s *schemaRun) hasCreated(v version) bool { return s.inventory.has(schemaKind, v) }

// chooseImports returns the versions that this cluster's registry lacks. A version whose number or ID is taken by one
// of this cluster's own schemas is added to failed instead.
func (s *schemaRun) chooseImports(failed findings) (imports []version) {
	var ownSubjects []string
	ownIDs := map[versionKey]version{} // by context and ID
	for key, v := range s.have {
		// A version that the standby has not imported is no conflict if the source has it with the same ID.
		if !s.hasCreated(v) && s.want[key].ID != v.ID {
			ownSubjects = append(ownSubjects, v.Subject)
			ownIDs[versionKey{contextOf(v.Subject), v.ID}] = v
		}
	}
	s.warnOf("until all topics are promoted, this cluster's registry accepts no new schemas and has the "+
		"source's compatibility level, also for its own subjects", ownSubjects)
	for key, v := range s.want {
		have, exists := s.have[key]
		holder, isTaken := ownIDs[versionKey{contextOf(v.Subject), v.ID}]
		// Two texts can be the same schema, and only the registry can decide that. So a version with another text is
		// imported too.
		isPresent := have.ID == v.ID && have.Schema == v.Schema && (v.deleted || !have.deleted)
		switch {
		case isPresent:
		case exists && have.ID != v.ID && !s.hasCreated(have), isTaken && holder.Schema != v.Schema:
			failed.add(key.String(), "this cluster's registry has its own schemas with the versions or IDs of these")
		default:
			imports = append(imports, v)
		}
	}
	return imports
}

// contexts returns the source's contexts, always including the default context.
func (s *schemaRun) contexts() []string {
	all := map[string]bool{"": true}
	for key := range s.want {
		all[contextOf(key.subject)] = true
	}
	return slices.Sorted(maps.Keys(all))
}

// beginImport lists the coming imports in the inventory, so that they count as the standby's even after a crash. It
// then puts whole contexts into IMPORT mode, because all subjects of a context share its IDs.
func (s *schemaRun) beginImport(ctx context.Context, imports []version) error {
	for _, v := range imports {
		// A version that is already here with this ID may be this cluster's own, which the standby must never delete.
		if s.have[v.key()].ID != v.ID {
			s.inventory.add(schemaKind, v)
		}
	}
	for _, v := range s.replacedBy(imports) {
		s.inventory.add(schemaKind, archived(v))
	}
	s.inventory.importing = slices.Compact(slices.Sorted(slices.Values(append(s.contexts(), s.inventory.importing...))))
	if err := s.inventory.save(ctx); err != nil {
		return err
	}
	for _, qualifier := range s.inventory.importing {
		mode, err := s.target.Settings(ctx, restclient.Mode, qualifier, false)
		if restclient.IsNotFound(err) || err == nil && mode["mode"] != importMode {
			err = s.target.ForceMode(ctx, qualifier, importMode)
		}
		if err != nil {
			return fmt.Errorf("cannot put this cluster's registry into IMPORT mode: %w", err)
		}
	}
	return nil
}

// replacedBy returns the local versions whose numbers the imports need. A subject that the source has deleted
// permanently, or has lost, starts again at version 1.
func (s *schemaRun) replacedBy(imports []version) (replaced []version) {
	for _, v := range imports {
		if s.isReplaced(v.key()) {
			replaced = append(replaced, s.have[v.key()])
		}
	}
	return replaced
}

func (s *schemaRun) isReplaced(key versionKey) bool {
	have, exists := s.have[key]
	want, isWanted := s.want[key]
	return exists && isWanted && have.ID != want.ID
}

// importAll frees the version numbers that the source has reused, and then imports the versions.
func (s *schemaRun) importAll(ctx context.Context, imports []version, failed findings) error {
	if err := s.beginImport(ctx, imports); err != nil {
		return err
	}
	if err := inAnyOrder(ctx, s.replacedBy(imports), failed, s.retire); err != nil {
		return err
	}
	done := 0
	return inAnyOrder(ctx, imports, failed, func(ctx context.Context, v version) error {
		s.Progress("importing schemas", done, len(imports))
		if err := s.checkReferences(v); err != nil {
			return err
		}
		if err := s.importVersion(ctx, v); err != nil {
			return err
		}
		done++
		return nil
	})
}

// checkReferences rejects a version whose reference would lead to another schema here than at the source.
func (s *schemaRun) checkReferences(v version) error {
	for _, ref := range v.References {
		key := versionKey{ref.Subject, ref.Version}
		// A reference without a context is to a subject in the context of the referring schema.
		if contextOf(ref.Subject) == "" {
			key.subject = contextOf(v.Subject) + ref.Subject
		}
		if s.isReplaced(key) {
			return &restclient.Error{Status: http.StatusConflict, Message: key.String() + " is another schema here"}
		}
	}
	return nil
}

// copyDeletions soft-deletes the copied versions that the source has deleted.
func (s *schemaRun) copyDeletions(ctx context.Context, failed findings) error {
	// Even a permanent deletion is copied as a soft deletion. Mirrored records may still have the ID, and a registry
	// that has lost its data looks the same.
	var deleted []version
	for key, v := range s.have {
		if want, exists := s.want[key]; (!exists || want.deleted) && !v.deleted && s.hasCreated(v) {
			deleted = append(deleted, v)
		}
	}
	return inAnyOrder(ctx, deleted, failed, s.softDelete)
}

func (s *schemaRun) importVersion(ctx context.Context, v version) error {
	if err := s.target.Import(ctx, v.Version); err != nil {
		return err
	}
	// An import makes the version live. If the source has soft-deleted it, copyDeletions does so afterwards.
	v.deleted = false
	s.have[v.key()] = v
	return nil
}

func (s *schemaRun) softDelete(ctx context.Context, v version) error {
	if s.have[v.key()].deleted {
		return nil
	}
	if err := s.target.Delete(ctx, v.Subject, v.key().number, false); err != nil {
		return err
	}
	s.Log.Info("deleted a copied schema", "subject", v.Subject, "version", v.key().number, "id", v.ID)
	v.deleted = true
	s.have[v.key()] = v
	return nil
}

// archived returns a version as replacedSubject keeps it.
func archived(v version) version {
	v.Subject = contextOf(v.Subject) + replacedSubject
	v.Version.Version = v.ID
	return v
}

// retire frees the number of a version, and keeps its ID readable for the mirrored records that have it.
func (s *schemaRun) retire(ctx context.Context, v version) error {
	// The archived version exists if an earlier run was interrupted, or if another replaced version had the same ID.
	if _, exists := s.have[archived(v).key()]; !exists {
		if err := s.importVersion(ctx, archived(v)); err != nil {
			return err
		}
	}
	// A registry deletes a version permanently only after a soft deletion.
	if err := s.softDelete(ctx, v); err != nil {
		return err
	}
	if err := s.target.Delete(ctx, v.Subject, v.key().number, true); err != nil {
		return err
	}
	delete(s.have, v.key())
	s.inventory.remove(schemaKind, v)
	return nil
}

// inAnyOrder calls change for versions that may refer to each other. A registry rejects a change that comes too early,
// such as an import before its reference. So instead of sorting by references, it repeats the rejected changes until a
// pass makes no progress, and adds the rest to failed.
func inAnyOrder(
	ctx context.Context, pending []version, failed findings, change func(context.Context, version) error,
) error {
	// A schema usually has a higher ID than its references, so most imports succeed in the first pass.
	slices.SortStableFunc(pending, func(a, b version) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Subject, b.Subject))
	})
	for {
		var rejected []version
		reasons := findings{}
		for _, v := range pending {
			err := change(ctx, v)
			if err != nil && !isRejection(err) {
				return fmt.Errorf("this cluster's registry: %s: %w", v.key(), err)
			}
			if err != nil {
				rejected = append(rejected, v)
				reasons.add(v.key().String(), "this cluster's registry rejects a change (%v)", err)
			}
		}
		// This also ends the loop when nothing is pending.
		if len(rejected) == len(pending) {
			maps.Copy(failed, reasons)
			return nil
		}
		pending = rejected
	}
}

// isRejection reports whether a registry objects to the content of one request. Other errors, such as an outage, would
// affect all requests.
func isRejection(err error) bool {
	status := restclient.Status(err)
	return status == http.StatusNotFound || status == http.StatusConflict ||
		status == http.StatusUnprocessableEntity || status == http.StatusRequestEntityTooLarge
}
