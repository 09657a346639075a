package iceberg

import (
	"iter"
	"slices"
	"strings"
)

// The IDs of the columns of a position delete file.
const (
	DeleteFilePathID = 2147483546
	DeletePosID      = 2147483545
)

// maxNameBytes limits the dotted names of all fields together. Each repeats the names of the fields around it.
const maxNameBytes = 8 << 20

// A Schema lists the columns of a table. Files refer to them by ID, so that a column can be renamed.
type Schema struct {
	ID                 int     `json:"schema-id"`
	IdentifierFieldIDs []int   `json:"identifier-field-ids,omitempty"`
	Fields             []Field `json:"fields"`
}

func (s Schema) MarshalJSON() ([]byte, error) {
	type plain Schema
	s.Fields = orEmpty(s.Fields)
	return marshalWith(plain(s), Extra{"type": []byte(`"struct"`)})
}

// PositionDeleteSchema returns the schema of a position delete file.
func PositionDeleteSchema() Schema {
	return Schema{Fields: []Field{
		{ID: DeleteFilePathID, Name: "file_path", Required: true, Type: Type{Kind: String}},
		{ID: DeletePosID, Name: "pos", Required: true, Type: Type{Kind: Long}},
	}}
}

func (s Schema) asStruct() Type { return Type{Kind: Struct, Fields: s.Fields} }

// all yields the fields at every depth, with their dotted names.
func (s Schema) all() iter.Seq2[string, Field] {
	return func(yield func(string, Field) bool) {
		walkFields("", s.Fields, yield)
	}
}

func walkFields(prefix string, fields []Field, yield func(string, Field) bool) bool {
	for _, field := range fields {
		name := prefix + field.Name
		if !yield(name, field) {
			return false
		}
		if !field.Type.IsPrimitive() && !walkFields(name+".", field.Type.Children(), yield) {
			return false
		}
	}
	return true
}

// FieldByID returns the field with an ID, at any depth.
func (s Schema) FieldByID(id int) (Field, bool) {
	for _, field := range s.all() {
		if field.ID == id {
			return field, true
		}
	}
	return Field{}, false
}

// FieldByName returns the field with a name. The name of a nested field has dots, as in "address.city".
func (s Schema) FieldByName(name string) (Field, bool) {
	for fullName, field := range s.all() {
		if fullName == name {
			return field, true
		}
	}
	return Field{}, false
}

// NamesThatDifferInCase returns two fields that a reader cannot distinguish if it ignores case.
func (s Schema) NamesThatDifferInCase() (first, second string, found bool) {
	names := map[string]string{}
	for name := range s.all() {
		lower := strings.ToLower(name)
		if earlier, seen := names[lower]; seen {
			return earlier, name, true
		}
		names[lower] = name
	}
	return "", "", false
}

// PathOf returns the indexes that lead through structs to a field. It does not search lists and maps.
func (s Schema) PathOf(id int) ([]int, bool) {
	for i, field := range s.Fields {
		if field.ID == id {
			return []int{i}, true
		}
		if rest, found := (Schema{Fields: field.Type.Fields}).PathOf(id); found {
			return append([]int{i}, rest...), true
		}
	}
	return nil, false
}

// HighestFieldID returns the highest ID at any depth.
func (s Schema) HighestFieldID() int {
	highest := 0
	for _, field := range s.all() {
		highest = max(highest, field.ID)
	}
	return highest
}

// Clone returns a deep copy of s.
func (s Schema) Clone() Schema {
	s.Fields = s.asStruct().Clone().Fields
	s.IdentifierFieldIDs = slices.Clone(s.IdentifierFieldIDs)
	return s
}

// SameAs reports whether two schemas differ at most in their own IDs.
func (s Schema) SameAs(other Schema) bool {
	ours := slices.Sorted(slices.Values(s.IdentifierFieldIDs))
	theirs := slices.Sorted(slices.Values(other.IdentifierFieldIDs))
	return slices.Equal(ours, theirs) && s.asStruct().Equal(other.asStruct())
}

// WithFreshIDs returns a copy of s whose fields are numbered from 1.
func (s Schema) WithFreshIDs() Schema {
	fresh, _ := s.renumbered()
	return fresh
}

// renumbered is WithFreshIDs that also returns the new ID for each old one.
func (s Schema) renumbered() (Schema, map[int]int) {
	s = s.Clone()
	s.ID = 0
	newIDs := map[int]int{}
	lastID := 0
	renumber(s.asStruct(), func(old int) int {
		lastID++
		newIDs[old] = lastID
		return lastID
	})
	for i, old := range s.IdentifierFieldIDs {
		s.IdentifierFieldIDs[i] = newIDs[old]
	}
	return s, newIDs
}

// Validate returns an ErrInvalid unless s is a valid schema of format version 2.
func (s Schema) Validate() error {
	nameOf := map[int]string{}
	names := map[string]bool{}
	nameBytes := 0
	for name, field := range s.all() {
		nameBytes += len(name)
		if nameBytes > maxNameBytes {
			return invalid("the schema is too large: the full names of its fields have more than %d bytes",
				maxNameBytes)
		}
		if other, taken := nameOf[field.ID]; taken {
			return invalid("fields %q and %q have the same ID %d", other, name, field.ID)
		}
		if names[name] {
			return invalid("the schema has two fields named %q", name)
		}
		if err := field.Type.checkParameters(); err != nil {
			return invalid("field %q: %w", name, err)
		}
		nameOf[field.ID] = name
		names[name] = true
	}
	for _, id := range s.IdentifierFieldIDs {
		if err := s.checkIdentifier(id); err != nil {
			return err
		}
	}
	return nil
}

func (s Schema) checkIdentifier(id int) error {
	path, found := s.PathOf(id)
	if !found {
		return invalid("identifier field %d is missing, or inside a list or map", id)
	}
	var names []string
	t := s.asStruct()
	for _, index := range path {
		field := t.Fields[index]
		names = append(names, field.Name)
		if !field.Required {
			return invalid("field %q is optional, so it cannot be or contain an identifier field",
				strings.Join(names, "."))
		}
		t = field.Type
	}
	if !t.IsPrimitive() || t.Kind == Float || t.Kind == Double {
		return invalid("field %q has the type %s, so it cannot be an identifier field", strings.Join(names, "."), t)
	}
	return nil
}
