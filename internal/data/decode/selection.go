package decode

import (
	"math"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
)

// SELECT id, address.zip FROM orders needs two values of each record. A Selection finds these fields in a schema once,
// and the codec then steps over the other fields of a record without converting them. The values are those that
// Decoder.Value would have at the same paths.

// A Step is a name in a path. Unless Exact is set, it also matches a name that differs in case; see Value.Member.
type Step struct {
	Name  string
	Exact bool
}

// A Path leads from the root of a record to the value of a column. Without steps, the value is the whole record.
type Path struct {
	Column int
	Steps  []Step
	// Members may be nil. Otherwise, if the value is an array of structs, the elements may lack all fields whose names
	// differ from these by more than case.
	Members []string
}

// A Pick is what a selection needs of one place in a schema.
type Pick struct {
	// Fields has the pick of each field of a struct, or nil for a field that is not needed. Picked has the indexes of
	// the needed fields in ascending order. Both are empty if no path goes on into a field.
	Fields []*Pick
	Picked []int
	// Elements is set for an array of structs whose value needs only the Picked fields of each element.
	Elements *Pick

	// paths need the value at this place. They have steps left if the schema does not fix its members, as for a map.
	paths []Path
}

// NeedsValue reports whether the codec must pass the value at this place to Selection.Set or Selection.SetText.
func (p *Pick) NeedsValue() bool { return len(p.paths) > 0 }

// Field returns the pick of a field, or nil. The receiver may be nil.
func (p *Pick) Field(i int) *Pick {
	if p == nil || i >= len(p.Fields) {
		return nil
	}
	return p.Fields[i]
}

func newPick(s *Schema, paths []Path) *Pick {
	p := &Pick{}
	if !s.IsStruct() {
		p.paths = paths
		p.Elements = pickOfElements(s, paths)
		return p
	}
	inFields := make([][]Path, len(s.Fields))
	for _, path := range paths {
		if len(path.Steps) == 0 {
			p.paths = append(p.paths, path)
			continue
		}
		step := path.Steps[0]
		i := s.FieldIndex(step.Name)
		if i < 0 && !step.Exact {
			i = lastFolded(s.Fields, step.Name)
		}
		if i >= 0 {
			inFields[i] = append(inFields[i], Path{path.Column, path.Steps[1:], path.Members})
		}
	}
	p.Fields = make([]*Pick, len(s.Fields))
	for i, inField := range inFields {
		if inField != nil {
			p.Fields[i] = newPick(s.Fields[i].Schema, inField)
			p.Picked = append(p.Picked, i)
		}
	}
	return p
}

func pickOfElements(s *Schema, paths []Path) *Pick {
	needsAll := func(p Path) bool { return p.Members == nil || len(p.Steps) > 0 }
	hasStructs := s.Kind == value.Array && !s.Converts() && s.Elem != nil && s.Elem.IsStruct()
	if !hasStructs || slices.ContainsFunc(paths, needsAll) {
		return nil
	}
	p := &Pick{Fields: make([]*Pick, len(s.Elem.Fields))}
	for i, f := range s.Elem.Fields {
		isField := func(name string) bool { return strings.EqualFold(name, f.Name) }
		if slices.ContainsFunc(paths, func(path Path) bool { return slices.ContainsFunc(path.Members, isField) }) {
			p.Fields[i] = &Pick{}
			p.Picked = append(p.Picked, i)
		}
	}
	return p
}

func lastFolded(fields []Field, name string) int {
	for i, f := range slices.Backward(fields) {
		if strings.EqualFold(f.Name, name) {
			return i
		}
	}
	return -1
}

// A Selector reads the data after a schema ID into its Selection. It reports false where Codec.Decode would fail, and
// may do so for other unusual data.
type Selector func(data []byte) bool

// Selection reads some paths of the values of records into rows. It belongs to the goroutine of its Decoder.
type Selection struct {
	// Found has, for each column, whether a record had its path, even if with null.
	Found []bool
	// Format and Schema are those of the last record that Read has accepted.
	Format Format
	Schema *Schema

	decoder   *Decoder
	pathsIn   func(*Schema) ([]Path, bool)
	selectors map[SchemaID]Selector
	picks     map[*Schema]*Pick // nil for a schema that is declined

	// Consecutive records usually share their schema, so the last entries of the maps are kept.
	id       SchemaID
	selector Selector
	pick     *Pick // of Schema

	row      value.Row
	free     []byte // unused space for the text of arrays and objects; rows point into the used part
	lastSize int    // of such a text
}

// Select returns a selection for rows of a width. pathsIn returns the paths for the records of a schema, which is a
// struct, or declines these records.
func (d *Decoder) Select(width int, pathsIn func(*Schema) ([]Path, bool)) *Selection {
	return &Selection{Found: make([]bool, width), decoder: d, pathsIn: pathsIn}
}

// Read sets the selected columns of an empty row. Their text may point into the record.
//
// If Read reports false, the row is still empty, and the caller must use Decoder.Value, which also has the error. That
// is the case for a damaged record, for one that is no struct of Avro or Protobuf or has exact values, and for one whose
// schema the decoder has not looked up yet.
func (s *Selection) Read(r *kgo.Record, row value.Row) bool {
	frame, framed := FrameOf(r, ValuePart)
	if !framed || r.Value == nil || HasExactValues(r) {
		return false
	}
	if (s.selector == nil || frame.ID != s.id) && !s.useSchemaID(frame.ID) {
		return false
	}
	s.row = row
	if s.selector(frame.Data) {
		return true
	}
	clear(row)
	clear(s.Found)
	return false
}

func (s *Selection) useSchemaID(id SchemaID) bool {
	codec := s.decoder.codecs[Lookup{Subject: s.decoder.subjects[ValuePart], ID: id}]
	if codec == nil || codec.NewSelector == nil {
		return false
	}
	if s.selectors[id] == nil {
		if s.selectors == nil || len(s.selectors) >= maxSchemas {
			s.selectors = map[SchemaID]Selector{}
			s.picks = map[*Schema]*Pick{}
		}
		s.selectors[id] = codec.NewSelector(s)
	}
	s.id = id
	s.selector = s.selectors[id]
	s.Format = codec.Format
	return true
}

// PickOf returns the pick for the schema of a whole record, or nil if the Selector must decline the record.
func (s *Selection) PickOf(root *Schema) *Pick {
	if root == s.Schema {
		return s.pick
	}
	p, known := s.picks[root]
	if !known && root.IsStruct() && !root.Optional {
		if paths, ok := s.pathsIn(root); ok {
			p = newPick(root, paths)
		}
	}
	s.picks[root] = p
	s.Schema = root
	s.pick = p
	return p
}

// Set takes the value of a place, to which its logical type has been applied.
func (s *Selection) Set(p *Pick, v value.Value) {
	// A double that is read from text keeps its digits if they are many, and a cast to numeric uses them.
	if v.Kind == value.Double && !v.IsReal() && (v.S != "" || !hasFewDigits(v.Float())) {
		s.SetText(p, value.AppendTyped(s.Buffer(), v))
		return
	}
	s.set(p, v)
}

// hasFewDigits reports whether a number certainly has at most nine digits before its point, and six after it.
func hasFewDigits(f float64) bool {
	const (
		limit = 1e9
		scale = 1e6
	)
	return math.Abs(f) < limit && math.RoundToEven(f*scale)/scale == f
}

// Buffer returns empty space, to which the argument of SetText is appended. Many values share one allocation.
func (s *Selection) Buffer() []byte {
	const (
		minChunk       = 32 << 10
		maxChunk       = 1 << 20
		minFree        = 1 << 10
		valuesPerChunk = 16
	)
	// A text that outgrows the space is copied, so the space should hold one that is longer than the last.
	if needed := s.lastSize + s.lastSize/4 + minFree; cap(s.free) < needed {
		s.free = make([]byte, 0, max(needed, minChunk, min(valuesPerChunk*s.lastSize, maxChunk)))
	}
	return s.free
}

// SetText takes the typed JSON of a place, which has been appended to Buffer.
func (s *Selection) SetText(p *Pick, text []byte) {
	s.free = text[len(text):]
	s.lastSize = len(text)
	s.set(p, parseTyped(view(text)))
}

func (s *Selection) set(p *Pick, v value.Value) {
	for i := range p.paths {
		path := &p.paths[i]
		member := v
		found := true
		for _, step := range path.Steps {
			member, found = member.Member(step.Name, step.Exact)
		}
		s.row[path.Column] = member
		if found {
			s.Found[path.Column] = true
		}
	}
}
