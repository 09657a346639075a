package iceberg

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	defaultPreviousVersions = 100
	// unset is the current schema, spec or sort order ID of a table that a commit is creating.
	unset = -1
)

// NewMetadata returns the metadata of a new table, whose fields get fresh IDs. The request must have a location.
func NewMetadata(req CreateRequest, uuid string, now time.Time) (*Metadata, error) {
	version := FormatVersion
	properties := maps.Clone(req.Properties)
	if text, found := properties[propertyFormatVersion]; found {
		var err error
		version, err = strconv.Atoi(text)
		if err != nil {
			return nil, invalid("invalid format-version %q", text)
		}
		delete(properties, propertyFormatVersion)
	}
	schema, newIDs := req.Schema.renumbered()
	var spec PartitionSpec
	if req.Spec != nil {
		for i, field := range req.Spec.Fields {
			field.SourceID = newIDs[field.SourceID]
			field.FieldID = firstPartitionFieldID + i
			spec.Fields = append(spec.Fields, field)
		}
	}
	var order SortOrder
	if req.WriteOrder != nil {
		for _, field := range req.WriteOrder.Fields {
			field.SourceID = newIDs[field.SourceID]
			order.Fields = append(order.Fields, field)
		}
	}
	updates := []Update{
		{Action: ActionAssignUUID, UUID: uuid},
		{Action: ActionUpgradeFormatVersion, FormatVersion: version},
		{Action: ActionAddSchema, Schema: &schema},
		{Action: ActionSetCurrentSchema, SchemaID: new(LastAdded)},
		{Action: ActionAddSpec, Spec: &spec},
		{Action: ActionSetDefaultSpec, SpecID: new(LastAdded)},
		{Action: ActionAddSortOrder, SortOrder: &order},
		{Action: ActionSetDefaultSortOrder, SortOrderID: new(LastAdded)},
		{Action: ActionSetLocation, Location: req.Location},
		SetProperties(properties),
	}
	return Apply(nil, "", CommitRequest{Updates: updates}, now)
}

// Apply returns the metadata after a commit, or base itself if the commit changes nothing. base is the content of
// the file baseLocation, or nil if the commit creates the table. The error is an ErrConflict or an ErrInvalid.
func Apply(base *Metadata, baseLocation string, c CommitRequest, now time.Time) (*Metadata, error) {
	for _, requirement := range c.Requirements {
		if err := requirement.check(base); err != nil {
			return nil, err
		}
	}
	b := builder{Metadata: editableCopy(base), creating: base == nil, nowMs: now.UnixMilli()}
	if b.FormatVersion > FormatVersion {
		return nil, unsupportedVersion(b.FormatVersion)
	}
	// Readers reject metadata whose times go backwards, as they would with a client's clock that is ahead.
	b.nowMs = max(b.nowMs, b.LastUpdatedMs)
	for _, update := range c.Updates {
		if err := b.apply(update); err != nil {
			return nil, err
		}
	}
	if base != nil && reflect.DeepEqual(b.Metadata, editableCopy(base)) {
		return base, nil
	}
	if err := b.finish(); err != nil {
		return nil, err
	}
	if base != nil && baseLocation != "" {
		b.logMetadataFile(baseLocation, base.LastUpdatedMs)
	}
	return b.Metadata, nil
}

func unsupportedVersion(version int) error {
	return invalid("Iceberg format version %d is not supported; use format-version 2", version)
}

// editableCopy returns a copy of m whose own lists and maps can be modified, or an empty table for nil.
func editableCopy(m *Metadata) *Metadata {
	next := Metadata{
		FormatVersion:      FormatVersion,
		CurrentSchemaID:    unset,
		DefaultSpecID:      unset,
		DefaultSortOrderID: unset,
		LastPartitionID:    firstPartitionFieldID - 1,
	}
	if m != nil {
		next = *m
	}
	next.Schemas = slices.Clone(next.Schemas)
	next.Specs = slices.Clone(next.Specs)
	next.SortOrders = slices.Clone(next.SortOrders)
	next.Snapshots = slices.Clone(next.Snapshots)
	next.SnapshotLog = slices.Clone(next.SnapshotLog)
	next.MetadataLog = slices.Clone(next.MetadataLog)
	next.Statistics = slices.Clone(next.Statistics)
	next.PartitionStatistics = slices.Clone(next.PartitionStatistics)
	next.Properties = cloneMap(next.Properties)
	next.Refs = cloneMap(next.Refs)
	return &next
}

// cloneMap is maps.Clone that never returns nil.
func cloneMap[V any](m map[string]V) map[string]V {
	clone := make(map[string]V, len(m))
	maps.Copy(clone, m)
	return clone
}

// A builder applies the updates of one commit.
type builder struct {
	*Metadata
	creating bool
	nowMs    int64

	// What LastAdded stands for.
	lastSchemaID, lastSpecID, lastSortOrderID *int
	addedSnapshots                            []int64
}

func (b *builder) apply(u Update) error {
	switch u.Action {
	case ActionAssignUUID:
		return b.assignUUID(u.UUID)
	case ActionUpgradeFormatVersion:
		return b.upgrade(u.FormatVersion)
	case ActionAddSchema:
		return b.addSchema(u)
	case ActionSetCurrentSchema:
		return choose(&b.CurrentSchemaID, u, u.SchemaID, b.lastSchemaID)
	case ActionRemoveSchemas:
		b.Schemas = slices.DeleteFunc(b.Schemas, func(s Schema) bool { return slices.Contains(u.SchemaIDs, s.ID) })
	case ActionAddSpec:
		return b.addSpec(u)
	case ActionSetDefaultSpec:
		return choose(&b.DefaultSpecID, u, u.SpecID, b.lastSpecID)
	case ActionRemoveSpecs:
		b.Specs = slices.DeleteFunc(b.Specs, func(s PartitionSpec) bool { return slices.Contains(u.SpecIDs, s.ID) })
	case ActionAddSortOrder:
		return b.addSortOrder(u)
	case ActionSetDefaultSortOrder:
		return choose(&b.DefaultSortOrderID, u, u.SortOrderID, b.lastSortOrderID)
	case ActionAddSnapshot:
		return b.addSnapshot(u)
	case ActionRemoveSnapshots:
		b.removeSnapshots(u.SnapshotIDs)
	case ActionSetRef:
		return b.setRef(u)
	case ActionRemoveRef:
		delete(b.Refs, u.RefName)
	case ActionSetLocation:
		b.Location = strings.TrimRight(u.Location, "/")
	case ActionSetProperties:
		maps.Copy(b.Properties, u.Updates)
	case ActionRemoveProperties:
		maps.DeleteFunc(b.Properties, func(name, _ string) bool { return slices.Contains(u.Removals, name) })
	case ActionSetStatistics:
		return setStatistics(&b.Statistics, u, u.Statistics)
	case ActionSetPartitionStatistics:
		return setStatistics(&b.PartitionStatistics, u, u.PartitionStatistics)
	case ActionRemoveStatistics:
		return removeStatistics(&b.Statistics, u)
	case ActionRemovePartitionStatistics:
		return removeStatistics(&b.PartitionStatistics, u)
	default:
		return invalid("the update %q is not supported", u.Action)
	}
	return nil
}

func incomplete(u Update) error {
	return invalid("the update %s lacks a required member", u.Action)
}

func (b *builder) assignUUID(uuid string) error {
	if b.UUID != "" && !strings.EqualFold(b.UUID, uuid) {
		return invalid("the UUID of a table cannot change")
	}
	b.UUID = uuid
	return nil
}

func (b *builder) upgrade(version int) error {
	if version < 1 || version > FormatVersion {
		return unsupportedVersion(version)
	}
	if version < b.FormatVersion && !b.creating {
		return invalid("Cannot downgrade v%d table to v%d", b.FormatVersion, version)
	}
	b.FormatVersion = version
	return nil
}

// choose sets the current schema, spec or sort order. finish checks that it exists.
func choose(current *int, u Update, id, lastAdded *int) error {
	if id == nil {
		return incomplete(u)
	}
	if *id == LastAdded {
		id = lastAdded
	}
	if id == nil {
		return invalid("the update %s has the ID -1, but no earlier update has added anything", u.Action)
	}
	*current = *id
	return nil
}

func (b *builder) addSchema(u Update) error {
	if u.Schema == nil {
		return incomplete(u)
	}
	schema := *u.Schema
	if err := schema.Validate(); err != nil {
		return err
	}
	b.LastColumnID = max(b.LastColumnID, u.LastColumnID, schema.HighestFieldID())
	if existing, found := find(b.Schemas, schema.SameAs); found {
		b.lastSchemaID = &existing.ID
		return nil
	}
	schema.ID = 0
	for _, other := range b.Schemas {
		schema.ID = max(schema.ID, other.ID+1)
	}
	b.Schemas = append(b.Schemas, schema)
	b.lastSchemaID = &schema.ID
	return nil
}

func (b *builder) addSpec(u Update) error {
	if u.Spec == nil {
		return incomplete(u)
	}
	if existing, found := find(b.Specs, u.Spec.sameAs); found {
		b.lastSpecID = &existing.ID
		return nil
	}
	spec := PartitionSpec{Fields: slices.Clone(u.Spec.Fields)}
	for i := range spec.Fields {
		field := &spec.Fields[i]
		field.FieldID = cmp.Or(field.FieldID, b.LastPartitionID+1)
		b.LastPartitionID = max(b.LastPartitionID, field.FieldID)
	}
	if err := spec.validate(b.Schema()); err != nil {
		return err
	}
	for _, other := range b.Specs {
		spec.ID = max(spec.ID, other.ID+1)
	}
	b.Specs = append(b.Specs, spec)
	b.lastSpecID = &spec.ID
	return nil
}

func (b *builder) addSortOrder(u Update) error {
	if u.SortOrder == nil {
		return incomplete(u)
	}
	order := SortOrder{Fields: u.SortOrder.Fields}
	existing, found := find(b.SortOrders, func(other SortOrder) bool {
		return slices.Equal(other.Fields, order.Fields)
	})
	if found {
		b.lastSortOrderID = &existing.ID
		return nil
	}
	if err := order.validate(b.Schema()); err != nil {
		return err
	}
	if len(order.Fields) > 0 {
		order.ID = 1
		for _, other := range b.SortOrders {
			order.ID = max(order.ID, other.ID+1)
		}
	}
	b.SortOrders = append(b.SortOrders, order)
	b.lastSortOrderID = &order.ID
	return nil
}

func (s SortOrder) validate(schema Schema) error {
	for _, field := range s.Fields {
		source, found := schema.FieldByID(field.SourceID)
		if !found {
			return invalid("the sort order needs the column with the ID %d, which is missing", field.SourceID)
		}
		if _, err := field.Transform.ResultType(source.Type); err != nil {
			return invalid("cannot sort by %q: %w", source.Name, err)
		}
		validDirection := field.Direction == "asc" || field.Direction == "desc"
		validNullOrder := field.NullOrder == "nulls-first" || field.NullOrder == "nulls-last"
		if !validDirection || !validNullOrder {
			return invalid("cannot sort by %q: use asc or desc, and nulls-first or nulls-last", source.Name)
		}
	}
	return nil
}

func (b *builder) addSnapshot(u Update) error {
	snapshot := u.Snapshot
	switch {
	case snapshot == nil, snapshot.ManifestList == "" && b.FormatVersion > 1:
		return incomplete(u)
	case b.SnapshotByID(snapshot.ID) != nil:
		return invalid("snapshot %d already exists", snapshot.ID)
	case b.FormatVersion > 1 && snapshot.ParentID != nil && snapshot.SequenceNumber <= b.LastSequenceNumber:
		// A commit to another branch has taken the number, which no requirement can detect.
		return conflict("Cannot add snapshot with sequence number %d older than last sequence number %d",
			snapshot.SequenceNumber, b.LastSequenceNumber)
	}
	b.Snapshots = append(b.Snapshots, *snapshot)
	b.addedSnapshots = append(b.addedSnapshots, snapshot.ID)
	b.LastSequenceNumber = max(b.LastSequenceNumber, snapshot.SequenceNumber)
	b.nowMs = max(b.nowMs, snapshot.TimestampMs)
	return nil
}

func (b *builder) setRef(u Update) error {
	if u.RefName == "" || u.SnapshotID == nil {
		return incomplete(u)
	}
	ref := Ref{
		SnapshotID:         *u.SnapshotID,
		Type:               strings.ToLower(u.RefType),
		MinSnapshotsToKeep: u.MinSnapshotsToKeep,
		MaxSnapshotAgeMs:   u.MaxSnapshotAgeMs,
		MaxRefAgeMs:        u.MaxRefAgeMs,
	}
	snapshot := b.SnapshotByID(ref.SnapshotID)
	switch {
	case snapshot == nil:
		return invalid("Cannot set %s to unknown snapshot: %d", u.RefName, ref.SnapshotID)
	case ref.Type != Branch && (ref.Type != Tag || u.RefName == MainBranch):
		return invalid("the ref %q cannot have the type %q", u.RefName, u.RefType)
	case min(int64(ref.MinSnapshotsToKeep), ref.MaxSnapshotAgeMs, ref.MaxRefAgeMs) < 0:
		return invalid("the retention limits of the ref %q must be positive", u.RefName)
	}
	if u.RefName == MainBranch && b.Head(MainBranch) != snapshot {
		b.logSnapshot(snapshot)
	}
	b.Refs[u.RefName] = ref
	return nil
}

// logSnapshot records that a snapshot becomes the head of the main branch.
func (b *builder) logSnapshot(snapshot *Snapshot) {
	// If one commit moves the branch several times, no reader has seen the snapshots in between.
	b.SnapshotLog = slices.DeleteFunc(b.SnapshotLog, func(e SnapshotLogEntry) bool {
		return slices.Contains(b.addedSnapshots, e.SnapshotID)
	})
	entry := SnapshotLogEntry{SnapshotID: snapshot.ID, TimestampMs: b.nowMs}
	if slices.Contains(b.addedSnapshots, snapshot.ID) {
		entry.TimestampMs = snapshot.TimestampMs
	}
	if n := len(b.SnapshotLog); n > 0 {
		entry.TimestampMs = max(entry.TimestampMs, b.SnapshotLog[n-1].TimestampMs)
	}
	b.SnapshotLog = append(b.SnapshotLog, entry)
}

func (b *builder) removeSnapshots(ids []int64) {
	removed := make(map[int64]bool, len(ids))
	for _, id := range ids {
		removed[id] = true
	}
	b.Snapshots = slices.DeleteFunc(b.Snapshots, func(s Snapshot) bool { return removed[s.ID] })
	isRemoved := func(file StatisticsFile) bool { return removed[file.SnapshotID] }
	b.Statistics = slices.DeleteFunc(b.Statistics, isRemoved)
	b.PartitionStatistics = slices.DeleteFunc(b.PartitionStatistics, isRemoved)
	// The log must have no gap, or a query for a time in the gap would read the snapshot before it.
	for i, entry := range slices.Backward(b.SnapshotLog) {
		if removed[entry.SnapshotID] {
			b.SnapshotLog = b.SnapshotLog[i+1:]
			break
		}
	}
}

func setStatistics(files *[]StatisticsFile, u Update, file *StatisticsFile) error {
	if file == nil {
		return incomplete(u)
	}
	*files = slices.DeleteFunc(*files, func(f StatisticsFile) bool { return f.SnapshotID == file.SnapshotID })
	*files = append(*files, *file)
	return nil
}

func removeStatistics(files *[]StatisticsFile, u Update) error {
	if u.SnapshotID == nil {
		return incomplete(u)
	}
	*files = slices.DeleteFunc(*files, func(f StatisticsFile) bool { return f.SnapshotID == *u.SnapshotID })
	return nil
}

// finish checks the result of all updates.
func (b *builder) finish() error {
	if b.UUID == "" || b.Location == "" {
		return invalid("a table needs a UUID and a location")
	}
	if b.creating && b.DefaultSortOrderID == unset && len(b.SortOrders) == 0 {
		b.SortOrders = []SortOrder{{}}
		b.DefaultSortOrderID = 0
	}
	for name, ref := range b.Refs {
		// Clients remove an expired ref explicitly. So this one is new, which no requirement can detect.
		if b.SnapshotByID(ref.SnapshotID) == nil {
			return conflict("cannot remove snapshot %d: %s %s is at it", ref.SnapshotID, ref.Type, name)
		}
	}
	if err := b.checkReferences(); err != nil {
		return err
	}
	if _, err := b.Spec().Bind(b.Schema()); err != nil {
		return err
	}
	order, found := find(b.SortOrders, func(s SortOrder) bool { return s.ID == b.DefaultSortOrderID })
	if !found {
		return invalid("the default sort order (ID %d) is missing", b.DefaultSortOrderID)
	}
	b.LastUpdatedMs = b.nowMs
	return order.validate(b.Schema())
}

func (b *builder) logMetadataFile(location string, timestampMs int64) {
	limit := max(1, b.IntProperty(PropertyPreviousVersions, defaultPreviousVersions))
	b.MetadataLog = append(b.MetadataLog, MetadataLogEntry{MetadataFile: location, TimestampMs: timestampMs})
	excess := max(0, int64(len(b.MetadataLog))-limit)
	b.MetadataLog = b.MetadataLog[excess:]
}

// ObsoleteMetadataFiles returns the files that a catalog deletes after it has replaced base with next.
func ObsoleteMetadataFiles(base, next *Metadata) []string {
	if base == nil || !next.BoolProperty(PropertyDeleteOldMetadata, false) {
		return nil
	}
	var obsolete []string
	for _, entry := range base.MetadataLog {
		if !slices.Contains(next.MetadataLog, entry) && next.Contains(entry.MetadataFile) {
			obsolete = append(obsolete, entry.MetadataFile)
		}
	}
	return obsolete
}
