package iceberg

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
)

// LastAdded stands for the ID of the schema, spec or sort order that the same commit has added last.
const LastAdded = -1

// An Identifier is the name of a table in a catalog.
type Identifier struct {
	Namespace []string `json:"namespace"`
	Name      string   `json:"name"`
}

// ParseIdentifier parses a name such as "db.orders". A namespace may have several levels.
func ParseIdentifier(text string) (Identifier, error) {
	parts := strings.Split(text, ".")
	if len(parts) < 2 || slices.Contains(parts, "") {
		return Identifier{}, invalid("invalid table name %q: use NAMESPACE.TABLE", text)
	}
	last := len(parts) - 1
	return Identifier{Namespace: parts[:last:last], Name: parts[last]}, nil
}

func (id Identifier) String() string {
	return strings.Join(append(slices.Clone(id.Namespace), id.Name), ".")
}

// A CreateRequest describes a new table. It is the body of that request in the REST protocol.
type CreateRequest struct {
	Name        string            `json:"name"`
	Location    string            `json:"location,omitempty"`
	Schema      Schema            `json:"schema"`
	Spec        *PartitionSpec    `json:"partition-spec,omitempty"`
	WriteOrder  *SortOrder        `json:"write-order,omitempty"`
	StageCreate bool              `json:"stage-create"`
	Properties  map[string]string `json:"properties,omitempty"`
}

// A CommitRequest has updates that take effect together, if all of its requirements hold.
type CommitRequest struct {
	Identifier   *Identifier   `json:"identifier,omitempty"`
	Requirements []Requirement `json:"requirements"`
	Updates      []Update      `json:"updates"`
}

func (c CommitRequest) MarshalJSON() ([]byte, error) {
	type plain CommitRequest
	c.Requirements = orEmpty(c.Requirements)
	c.Updates = orEmpty(c.Updates)
	return json.Marshal(plain(c))
}

// The types of a Requirement.
const (
	RequireCreate          = "assert-create"
	RequireUUID            = "assert-table-uuid"
	RequireRef             = "assert-ref-snapshot-id"
	RequireLastColumnID    = "assert-last-assigned-field-id"
	RequireSchemaID        = "assert-current-schema-id"
	RequireLastPartitionID = "assert-last-assigned-partition-id"
	RequireSpecID          = "assert-default-spec-id"
	RequireSortOrderID     = "assert-default-sort-order-id"
)

// A Requirement is a condition of a commit. Its Type determines which other fields it uses.
type Requirement struct {
	Type            string `json:"type"`
	UUID            string `json:"uuid,omitempty"`
	Ref             string `json:"ref,omitempty"`
	SnapshotID      *int64 `json:"snapshot-id,omitempty"` // nil requires that Ref does not exist
	LastColumnID    *int   `json:"last-assigned-field-id,omitempty"`
	SchemaID        *int   `json:"current-schema-id,omitempty"`
	LastPartitionID *int   `json:"last-assigned-partition-id,omitempty"`
	SpecID          *int   `json:"default-spec-id,omitempty"`
	SortOrderID     *int   `json:"default-sort-order-id,omitempty"`
}

func (r Requirement) MarshalJSON() ([]byte, error) {
	type plain Requirement
	if r.Type == RequireRef && r.SnapshotID == nil {
		return marshalWith(plain(r), Extra{"snapshot-id": []byte("null")})
	}
	return json.Marshal(plain(r))
}

// AssertCreate requires that the table does not exist.
func AssertCreate() Requirement { return Requirement{Type: RequireCreate} }

// AssertUUID requires that the table has not been replaced by another of the same name.
func AssertUUID(uuid string) Requirement { return Requirement{Type: RequireUUID, UUID: uuid} }

// AssertRef requires that a branch or tag is at a snapshot or, for nil, that it does not exist.
func AssertRef(name string, snapshotID *int64) Requirement {
	return Requirement{Type: RequireRef, Ref: name, SnapshotID: snapshotID}
}

// The actions of an Update.
const (
	ActionAssignUUID                = "assign-uuid"
	ActionUpgradeFormatVersion      = "upgrade-format-version"
	ActionAddSchema                 = "add-schema"
	ActionSetCurrentSchema          = "set-current-schema"
	ActionRemoveSchemas             = "remove-schemas"
	ActionAddSpec                   = "add-spec"
	ActionSetDefaultSpec            = "set-default-spec"
	ActionRemoveSpecs               = "remove-partition-specs"
	ActionAddSortOrder              = "add-sort-order"
	ActionSetDefaultSortOrder       = "set-default-sort-order"
	ActionAddSnapshot               = "add-snapshot"
	ActionRemoveSnapshots           = "remove-snapshots"
	ActionSetRef                    = "set-snapshot-ref"
	ActionRemoveRef                 = "remove-snapshot-ref"
	ActionSetLocation               = "set-location"
	ActionSetProperties             = "set-properties"
	ActionRemoveProperties          = "remove-properties"
	ActionSetStatistics             = "set-statistics"
	ActionRemoveStatistics          = "remove-statistics"
	ActionSetPartitionStatistics    = "set-partition-statistics"
	ActionRemovePartitionStatistics = "remove-partition-statistics"
)

// An Update is one change to table metadata. Its Action determines which other fields it uses.
type Update struct {
	Action              string            `json:"action"`
	UUID                string            `json:"uuid,omitempty"`
	FormatVersion       int               `json:"format-version,omitempty"`
	Schema              *Schema           `json:"schema,omitempty"`
	LastColumnID        int               `json:"last-column-id,omitempty"`
	SchemaID            *int              `json:"schema-id,omitempty"`
	SchemaIDs           []int             `json:"schema-ids,omitzero"`
	Spec                *PartitionSpec    `json:"spec,omitempty"`
	SpecID              *int              `json:"spec-id,omitempty"`
	SpecIDs             []int             `json:"spec-ids,omitzero"`
	SortOrder           *SortOrder        `json:"sort-order,omitempty"`
	SortOrderID         *int              `json:"sort-order-id,omitempty"`
	Snapshot            *Snapshot         `json:"snapshot,omitempty"`
	SnapshotID          *int64            `json:"snapshot-id,omitempty"`
	SnapshotIDs         []int64           `json:"snapshot-ids,omitzero"`
	RefName             string            `json:"ref-name,omitempty"`
	RefType             string            `json:"type,omitempty"`
	MinSnapshotsToKeep  int               `json:"min-snapshots-to-keep,omitempty"`
	MaxSnapshotAgeMs    int64             `json:"max-snapshot-age-ms,omitempty"`
	MaxRefAgeMs         int64             `json:"max-ref-age-ms,omitempty"`
	Location            string            `json:"location,omitempty"`
	Updates             map[string]string `json:"updates,omitzero"`
	Removals            []string          `json:"removals,omitzero"`
	Statistics          *StatisticsFile   `json:"statistics,omitempty"`
	PartitionStatistics *StatisticsFile   `json:"partition-statistics,omitempty"`
}

// UnmarshalJSON stops at an update that is no object. Package json would go on, and allocate an Update for each "0,".
func (u *Update) UnmarshalJSON(data []byte) error {
	if !bytes.HasPrefix(data, []byte("{")) {
		return invalid("an update must be an object")
	}
	type plain Update
	return json.Unmarshal(data, (*plain)(u))
}

// SetProperties adds or replaces table properties.
func SetProperties(properties map[string]string) Update {
	if properties == nil {
		properties = map[string]string{}
	}
	return Update{Action: ActionSetProperties, Updates: properties}
}

// RemoveProperties removes table properties.
func RemoveProperties(names ...string) Update {
	return Update{Action: ActionRemoveProperties, Removals: orEmpty(names)}
}

// AddSnapshot adds a snapshot, without moving a branch to it.
func AddSnapshot(snapshot Snapshot) Update {
	return Update{Action: ActionAddSnapshot, Snapshot: &snapshot}
}

// RemoveSnapshots removes snapshots. No branch or tag may remain at one of them.
func RemoveSnapshots(ids ...int64) Update {
	return Update{Action: ActionRemoveSnapshots, SnapshotIDs: orEmpty(ids)}
}

// SetRef creates or moves a branch or tag.
func SetRef(name string, ref Ref) Update {
	return Update{
		Action:             ActionSetRef,
		RefName:            name,
		RefType:            ref.Type,
		SnapshotID:         &ref.SnapshotID,
		MinSnapshotsToKeep: ref.MinSnapshotsToKeep,
		MaxSnapshotAgeMs:   ref.MaxSnapshotAgeMs,
		MaxRefAgeMs:        ref.MaxRefAgeMs,
	}
}

// RemoveRef removes a branch or tag.
func RemoveRef(name string) Update { return Update{Action: ActionRemoveRef, RefName: name} }

// check returns an ErrConflict unless r holds for m, which is nil if the table does not exist.
func (r Requirement) check(m *Metadata) error {
	switch {
	case r.Type == RequireCreate && m == nil:
		return nil
	case r.Type == RequireCreate:
		return conflict("Requirement failed: table already exists")
	case m == nil:
		return conflict("Requirement failed: the table does not exist")
	}
	// Iceberg's conformance tests, and so perhaps some clients, match the wording of these messages.
	switch r.Type {
	case RequireUUID:
		if !strings.EqualFold(r.UUID, m.UUID) {
			return conflict("Requirement failed: UUID does not match: expected %s != %s", m.UUID, r.UUID)
		}
		return nil
	case RequireRef:
		return r.checkRef(m)
	case RequireLastColumnID:
		return r.checkID("last assigned field id changed", r.LastColumnID, m.LastColumnID)
	case RequireSchemaID:
		return r.checkID("current schema changed", r.SchemaID, m.CurrentSchemaID)
	case RequireLastPartitionID:
		return r.checkID("last assigned partition id changed", r.LastPartitionID, m.LastPartitionID)
	case RequireSpecID:
		return r.checkID("default partition spec changed", r.SpecID, m.DefaultSpecID)
	case RequireSortOrderID:
		return r.checkID("default sort order changed", r.SortOrderID, m.DefaultSortOrderID)
	}
	return invalid("unknown requirement %q", r.Type)
}

func (r Requirement) checkID(fault string, expected *int, actual int) error {
	if expected == nil {
		return invalid("the requirement %s lacks its ID", r.Type)
	}
	if *expected != actual {
		return conflict("Requirement failed: %s: expected id %d != %d", fault, *expected, actual)
	}
	return nil
}

func (r Requirement) checkRef(m *Metadata) error {
	ref, exists := m.Refs[r.Ref]
	switch {
	case r.Ref == "":
		return invalid("the requirement %s lacks its ref", r.Type)
	case exists && r.SnapshotID == nil:
		return conflict("Requirement failed: %s %s was created concurrently", ref.Type, r.Ref)
	case exists && *r.SnapshotID != ref.SnapshotID:
		return conflict("Requirement failed: %s %s has changed: expected id %d != %d",
			ref.Type, r.Ref, *r.SnapshotID, ref.SnapshotID)
	case !exists && r.SnapshotID != nil:
		return conflict("Requirement failed: branch or tag %s is missing, expected %d", r.Ref, *r.SnapshotID)
	}
	return nil
}
