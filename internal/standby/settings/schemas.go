package settings

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/sys/sorting"
)

const (
	importMode = "IMPORT"
	levelKey   = "compatibilityLevel"
)

// FinishSchemas takes this cluster's registry out of IMPORT mode, so that it accepts new schemas. It uses neither
// Source nor Local, and can be repeated.
func FinishSchemas(ctx context.Context, cfg Config) error {
	if len(cfg.Standby.Registry) == 0 {
		return nil
	}
	l, err := loadLedger(ctx, cfg.Store)
	if err != nil || len(l.importing) == 0 {
		return err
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

// A schemaRun is the part of a run that copies a registry.
type schemaRun struct {
	*run
	source, target registry
	want, have     map[versionKey]version
}

func (r *run) copySchemas(ctx context.Context) (err error) {
	if has(r.Topics, "_schemas") {
		return errors.New("the topic _schemas is mirrored, so this cluster's registry is read-only: " +
			"exclude that topic, or remove the standby's registry properties")
	}
	s := schemaRun{run: r}
	if s.source, err = r.openRegistry(""); err != nil {
		return err
	}
	defer s.source.close()
	if s.target, err = r.openRegistry(targetPrefix); err != nil {
		return err
	}
	defer s.target.close()
	if s.want, err = s.source.readVersions(ctx); err != nil {
		return fmt.Errorf("the source's registry: %w", err)
	}
	if s.have, err = s.target.readVersions(ctx); err != nil {
		return fmt.Errorf("this cluster's registry: %w", err)
	}
	r.summary.Schemas = len(s.want)

	failed := findings{}
	defer func() { r.summary.Problems = append(r.summary.Problems, failed.messages()...) }()
	imports := s.chooseImports(failed)
	if r.dry {
		return nil
	}
	if err := s.beginImport(ctx, imports); err != nil {
		return err
	}
	if err := s.copyVersions(ctx, imports, failed); err != nil {
		return err
	}
	return s.copySchemaConfigs(ctx)
}

func (s schemaRun) hasCreated(v version) bool { return s.ledger.has(schemaKind, v) }

// chooseImports returns the versions that this cluster's registry lacks, and reports conflicts with its own.
func (s schemaRun) chooseImports(failed findings) (imports []version) {
	var ownSubjects []string
	ownIDs := map[versionKey]version{} // by context and ID
	for key, v := range s.have {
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
		// Only the registry knows whether another text is another schema, so it gets those too.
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

// contexts returns those of the source, which always include the default one.
func (s schemaRun) contexts() []string {
	all := map[string]bool{"": true}
	for key := range s.want {
		all[contextOf(key.subject)] = true
	}
	return slices.Sorted(maps.Keys(all))
}

// beginImport puts whole contexts into IMPORT mode, in which no client can take an ID that the source will assign.
func (s schemaRun) beginImport(ctx context.Context, imports []version) error {
	for _, v := range imports {
		if s.have[v.key()].ID != v.ID {
			s.ledger.add(schemaKind, v)
		}
	}
	s.ledger.importing = slices.Compact(slices.Sorted(slices.Values(append(s.contexts(), s.ledger.importing...))))
	if err := s.ledger.save(ctx); err != nil {
		return err
	}
	for _, qualifier := range s.ledger.importing {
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

// copyVersions imports versions, and then deletes what the source has deleted.
func (s schemaRun) copyVersions(ctx context.Context, imports []version, failed findings) error {
	// A subject that was deleted permanently starts again at version 1.
	var replaced []version
	for _, v := range imports {
		if have, exists := s.have[v.key()]; exists && have.ID != v.ID {
			replaced = append(replaced, have)
		}
	}
	if err := inAnyOrder(ctx, replaced, failed, s.erase); err != nil {
		return err
	}
	if err := inAnyOrder(ctx, imports, failed, s.importVersion); err != nil {
		return err
	}

	// A permanent deletion is copied as a soft one: mirrored records may have the ID, and a registry that has lost its
	// data looks the same.
	var deleted []version
	for key, v := range s.have {
		if want, exists := s.want[key]; (!exists || want.deleted) && !v.deleted && s.hasCreated(v) {
			deleted = append(deleted, v)
		}
	}
	return inAnyOrder(ctx, deleted, failed, s.softDelete)
}

func (s schemaRun) importVersion(ctx context.Context, v version) error {
	if err := s.target.Import(ctx, v.Version); err != nil {
		return err
	}
	v.deleted = false
	s.have[v.key()] = v
	return nil
}

func (s schemaRun) softDelete(ctx context.Context, v version) error {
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

func (s schemaRun) erase(ctx context.Context, v version) error {
	if err := s.softDelete(ctx, v); err != nil {
		return err
	}
	if err := s.target.Delete(ctx, v.Subject, v.key().number, true); err != nil {
		return err
	}
	delete(s.have, v.key())
	s.ledger.remove(schemaKind, v)
	return nil
}

// inAnyOrder changes versions that may refer to each other: it repeats the rejected changes while others succeed.
func inAnyOrder(
	ctx context.Context, pending []version, failed findings, change func(context.Context, version) error,
) error {
	sorting.By(pending, func(a, b version) int {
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
		if len(rejected) == len(pending) {
			maps.Copy(failed, reasons)
			return nil
		}
		pending = rejected
	}
}

// isRejection reports whether a registry objects to one request, as opposed to all.
func isRejection(err error) bool {
	status := restclient.Status(err)
	return status == http.StatusNotFound || status == http.StatusConflict ||
		status == http.StatusUnprocessableEntity || status == http.StatusRequestEntityTooLarge
}

// copySchemaConfigs copies the compatibility levels and other configs of the contexts and subjects.
func (s schemaRun) copySchemaConfigs(ctx context.Context) error {
	subjects := setOf(s.contexts())
	for key := range s.want {
		subjects[key.subject] = true
	}
	rejected := findings{}
	for _, subject := range slices.Sorted(maps.Keys(subjects)) {
		if err := s.copySchemaConfig(ctx, subject, rejected); err != nil {
			return fmt.Errorf("the config of %s: %w", cmp.Or(subject, "the registry"), err)
		}
	}
	s.summary.Warnings = append(s.summary.Warnings, rejected.messages()...)
	return nil
}

func (s schemaRun) copySchemaConfig(ctx context.Context, subject string, rejected findings) error {
	want, err := s.source.readConfig(ctx, subject)
	if restclient.Status(err) == http.StatusForbidden {
		rejected.add(cmp.Or(subject, "the registry"), "the source's registry denies reading the compatibility of")
		return nil
	}
	if err != nil {
		return err
	}
	have, err := s.target.readConfig(ctx, subject)
	if err != nil {
		return err
	}
	if s.ledger.has(schemaConfigKind, subject) && hasRemovedSetting(have, want) {
		if err := s.target.DeleteSettings(ctx, restclient.Config, subject); err != nil {
			return err
		}
		s.ledger.remove(schemaConfigKind, subject)
		have = nil
	}
	for _, key := range slices.Sorted(maps.Keys(want)) {
		isOff := want[key] == nil || want[key] == "" || want[key] == false && key != "validateNewSchemas"
		if reflect.DeepEqual(want[key], have[key]) || isOff && have[key] == nil {
			continue
		}
		s.ledger.add(schemaConfigKind, subject)
		if err := s.ledger.save(ctx); err != nil {
			return err
		}
		name := key
		if key == levelKey {
			name = "compatibility"
		}
		err := s.target.PutSettings(ctx, restclient.Config, subject, map[string]any{name: want[key]})
		if isRejection(err) {
			rejected.add(cmp.Or(subject, "the registry"), "the config %s is not copied (%v)", key, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// hasRemovedSetting ignores the level of a config that still exists, because a registry fills in the inherited one.
func hasRemovedSetting(have, want map[string]any) bool {
	for key := range have {
		if _, stays := want[key]; !stays && (key != levelKey || want == nil) {
			return true
		}
	}
	return false
}
