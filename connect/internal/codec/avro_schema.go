package codec

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/text/java"
)

// The names with which Confluent's converter marks what one of the two type systems lacks.
const (
	avroUnion     = "io.confluent.connect.avro.Union"
	avroEnum      = "io.confluent.connect.avro.Enum"
	avroMapEntry  = "io.confluent.connect.avro.MapEntry"
	avroUnnamed   = "io.confluent.connect.avro.ConnectDefault"
	avroRecordDoc = "io.confluent.connect.avro.record.doc"
	avroFieldDoc  = "io.confluent.connect.avro.field.doc."    // and the field's name
	avroEnumDoc   = "io.confluent.connect.avro.enum.doc."     // and the enum's simple name
	avroEnumOther = "io.confluent.connect.avro.enum.default." // likewise
	precisionName = "connect.decimal.precision"
	fixedSizeName = "connect.fixed.size"
)

type avroCodec struct {
	options
	metadata, enhanced bool
	rejectsUnknown     bool // a value for which the target schema has no field is an error
	namesTimes         bool // see nameTime
}

// avroDescriber makes an Avro schema from a Connect schema.
type avroDescriber struct {
	avroCodec
	named   map[string]*format.Avro
	origin  map[string]*connect.Schema // of a record
	unnamed int
	entries int
}

func (c avroCodec) describe(s *connect.Schema) (text, name string, err error) {
	d := avroDescriber{avroCodec: c, named: map[string]*format.Avro{}, origin: map[string]*connect.Schema{}}
	a, err := d.schema(s)
	if err != nil {
		return "", "", err
	}
	name = a.Name
	for _, b := range a.Branches {
		if s.Name != avroUnion {
			name += b.Name
		}
	}
	return a.Text(false), name, nil
}

func (d *avroDescriber) schema(s *connect.Schema) (*format.Avro, error) {
	a, err := d.required(s)
	null := &format.Avro{Type: "null"}
	switch {
	case err != nil || !s.Optional:
		return a, err
	case a.Type == "union":
		return &format.Avro{Type: "union", Branches: append([]*format.Avro{null}, a.Branches...)}, nil
	case s.Default != nil && s.Type != connect.TypeStruct: // Confluent's converter always puts a struct second
		return &format.Avro{Type: "union", Branches: []*format.Avro{a, null}}, nil
	}
	return &format.Avro{Type: "union", Branches: []*format.Avro{null, a}}, nil
}

func (d *avroDescriber) required(s *connect.Schema) (a *format.Avro, err error) {
	a = &format.Avro{}
	switch s.Type {
	case connect.TypeStruct:
		return d.record(s)
	case connect.TypeArray:
		a.Type = "array"
		a.Elem, err = d.schema(s.Value)
	case connect.TypeMap:
		err = d.mapType(a, s)
	default:
		a.Type = []string{"", "int", "int", "int", "long", "float", "double", "boolean", "string", "bytes"}[s.Type]
	}
	if name := s.Parameter(avroEnum); name != "" && d.enhanced && s.Type == connect.TypeString {
		_, simple := format.SplitName(s.Name)
		a.Type = "enum"
		a.Name = name
		a.Doc = s.Parameter(avroEnumDoc + simple)
		a.Default = s.Parameter(avroEnumOther + simple)
		for _, p := range s.Parameters {
			if strings.HasPrefix(p.Name, avroEnum+".") {
				a.Symbols = append(a.Symbols, p.Value)
			}
		}
	}
	if size, err := strconv.Atoi(s.Parameter(fixedSizeName)); err == nil && s.Type == connect.TypeBytes &&
		s.Name != "" && s.Name != connect.DecimalName {
		a.Type = "fixed"
		a.Name = s.Name
		a.Size = size
	}
	if a.Name != "" {
		if known := d.named[a.Name]; known != nil {
			return known, nil
		}
		d.named[a.Name] = a
	}
	if err != nil {
		return nil, err
	}
	return a, d.annotate(a, s)
}

func (d *avroDescriber) mapType(a *format.Avro, s *connect.Schema) (err error) {
	if s.Key.Type == connect.TypeString && !s.Key.Optional {
		a.Type = "map"
		a.Elem, err = d.schema(s.Value)
		return err
	}
	entry := &connect.Schema{
		Type:   connect.TypeStruct,
		Name:   cmp.Or(s.Name, avroMapEntry),
		Fields: []connect.Field{{Name: "key", Schema: s.Key}, {Name: "value", Schema: s.Value}},
	}
	if other := d.origin[entry.Name]; other != nil && !other.Equal(entry) {
		d.entries++
		entry.Name += strconv.Itoa(d.entries + 1)
	}
	a.Type = "array"
	if a.Elem, err = d.record(entry); err == nil {
		a.Elem.Props = nil
		if entry.Name != avroMapEntry {
			a.Elem.Props = a.Elem.Props.With("connect.internal.type", "MapEntry")
		}
	}
	return err
}

func (d *avroDescriber) record(s *connect.Schema) (*format.Avro, error) {
	if s.Name == avroUnion {
		a := &format.Avro{Type: "union"}
		for _, f := range s.Fields {
			b, err := d.required(f.Schema)
			if err != nil {
				return nil, inField(f.Name, err)
			}
			a.Branches = append(a.Branches, b)
		}
		return a, nil
	}
	name := d.fullName(s.Name)
	if name == "" {
		name = avroUnnamed
		d.unnamed = d.unnamed + 1
		if d.unnamed > 1 {
			name += strconv.Itoa(d.unnamed)
		}
	}
	if known := d.named[name]; known != nil {
		other := d.origin[name]
		if other == nil ||
			!slices.EqualFunc(other.Fields, s.Fields, func(a, b connect.Field) bool {
				return a.Name == b.Name && a.Schema.Equal(b.Schema)
			}) {
			return nil, fmt.Errorf("two different schemas have the name %s", name)
		}
		return known, nil
	}
	a := &format.Avro{Type: "record", Name: name, Doc: s.Parameter(avroRecordDoc)}
	d.named[name] = a
	d.origin[name] = s
	for _, f := range s.Fields {
		field := format.AvroField{
			Name:       d.name(f.Name),
			Doc:        s.Parameter(avroFieldDoc + f.Name),
			HasDefault: f.Schema.Optional || f.Schema.Default != nil,
		}
		var err error
		if field.Type, err = d.schema(f.Schema); err == nil {
			field.Default, err = d.defaults().tree(f.Schema, f.Schema.Default)
		}
		if err != nil {
			return nil, inField(f.Name, err)
		}
		a.Fields = append(a.Fields, field)
	}
	return a, d.annotate(a, s)
}

func (c avroCodec) defaults() treeCodec { return treeCodec{options: c.options, latin1: true} }

// annotate adds attributes in the order of Confluent's converter, because another order would be
// another schema with another ID.
func (d *avroDescriber) annotate(a *format.Avro, s *connect.Schema) error {
	s, timeType := unnameTime(s)
	if timeType != "" {
		a.Props = a.Props.With("logicalType", timeType)
	}
	if s.Name == connect.DecimalName {
		precision, _ := strconv.Atoi(s.Parameter(precisionName))
		a.Props = a.Props.With("scale", scaleOf(s)).With("precision", cmp.Or(precision, max(64, scaleOf(s))))
	}
	if d.metadata {
		if s.Doc != "" {
			a.Props = a.Props.With("connect.doc", s.Doc)
		}
		a.Props = withVersionAndParameters(a.Props, s)
		if s.Default != nil {
			value, err := d.defaults().tree(s, s.Default)
			if err != nil {
				return err
			}
			a.Props = a.Props.With("connect.default", value)
		}
		if s.Name != "" {
			a.Props = a.Props.With("connect.name", s.Name)
		}
		if s.Type == connect.TypeInt8 || s.Type == connect.TypeInt16 {
			a.Props = a.Props.With("connect.type", strings.ToLower(s.Type.String()))
		}
	}
	if logical, ok := map[string]string{
		connect.DecimalName:   "decimal",
		connect.DateName:      "date",
		connect.TimeName:      "time-millis",
		connect.TimestampName: "timestamp-millis",
	}[s.Name]; ok {
		a.Props = a.Props.With("logicalType", logical)
	}
	return nil
}

func withVersionAndParameters(o format.Object, s *connect.Schema) format.Object {
	if s.Version != 0 {
		o = o.With("connect.version", s.Version)
	}
	var parameters format.Object
	for _, p := range s.Parameters {
		parameters = parameters.With(p.Name, p.Value)
	}
	if parameters != nil {
		o = o.With("connect.parameters", parameters)
	}
	return o
}

func setParameter(s *connect.Schema, name, value string) {
	if i := slices.IndexFunc(s.Parameters, func(p connect.Parameter) bool { return p.Name == name }); i >= 0 {
		s.Parameters[i].Value = value
	} else {
		s.Parameters = append(s.Parameters, connect.Parameter{Name: name, Value: value})
	}
}

// readVersionAndParameters is the inverse of withVersionAndParameters.
func readVersionAndParameters(s *connect.Schema, o format.Object) error {
	s.Version = cmp.Or(o.Int("connect.version"), s.Version)
	parameters, _ := o.Get("connect.parameters").(format.Object)
	for _, m := range parameters {
		setParameter(s, m.Name, fmt.Sprint(m.Value))
	}
	want, logical := map[string]connect.Type{
		connect.DecimalName:   connect.TypeBytes,
		connect.DateName:      connect.TypeInt32,
		connect.TimeName:      connect.TypeInt32,
		connect.TimestampName: connect.TypeInt64,
	}[s.Name]
	if logical && want != s.Type {
		return fmt.Errorf("the logical type %s cannot have the type %s", s.Name, s.Type)
	}
	return checkScale(scaleOf(s))
}

func isMapEntry(a *format.Avro) bool {
	return a.Type == "record" && len(a.Fields) == 2 &&
		(a.Name == avroMapEntry || a.Props.String("connect.internal.type") == "MapEntry")
}

// keep stores an attribute that Connect's schemas lack in a parameter.
func (c avroCodec) keep(s *connect.Schema, name, value string) {
	if c.metadata && value != "" {
		s.Parameters = append(s.Parameters, connect.Parameter{Name: name, Value: value})
	}
}

// primitiveFromAvro returns the Connect schema of a type that contains no other.
func (c avroCodec) primitiveFromAvro(a *format.Avro) (*connect.Schema, error) {
	s := &connect.Schema{Type: map[string]connect.Type{
		"int":     connect.TypeInt32,
		"long":    connect.TypeInt64,
		"float":   connect.TypeFloat32,
		"double":  connect.TypeFloat64,
		"boolean": connect.TypeBoolean,
		"string":  connect.TypeString,
		"enum":    connect.TypeString,
		"bytes":   connect.TypeBytes,
		"fixed":   connect.TypeBytes,
	}[a.Type], Name: a.Name}
	switch a.Type + " " + cmp.Or(a.Props.String("logicalType"), a.Props.String("connect.type")) {
	case "int int8":
		s.Type = connect.TypeInt8
	case "int int16":
		s.Type = connect.TypeInt16
	case "int date":
		s = connect.DateSchema()
	case "int time-millis":
		s = connect.TimeSchema()
	case "long timestamp-millis":
		s = connect.TimestampSchema()
	case "bytes decimal", "fixed decimal":
		s = connect.DecimalSchema(a.Props.Int("scale"))
		if a.Props.Int("precision") != 64 {
			setParameter(s, precisionName, strconv.Itoa(a.Props.Int("precision")))
		}
	}
	if c.namesTimes {
		nameTime(s, a)
	}
	switch a.Type {
	case "null":
		return nil, errors.New("the type null outside a union has no equivalent in Connect")
	case "fixed":
		setParameter(s, fixedSizeName, strconv.Itoa(a.Size))
	case "enum":
		_, simple := format.SplitName(a.Name)
		c.keep(s, avroEnumDoc+simple, a.Doc)
		c.keep(s, avroEnumOther+simple, a.Default)
		setParameter(s, avroEnum, a.Name)
		for _, symbol := range a.Symbols {
			s.Parameters = append(s.Parameters, connect.Parameter{Name: avroEnum + "." + symbol, Value: symbol})
		}
	}
	return s, nil
}

// unionField returns the name of the field that holds a branch in the struct of a union.
func (c avroCodec) unionField(b *format.Avro) string {
	name := cmp.Or(b.Name, b.Type)
	if !c.enhanced {
		_, name = format.SplitName(name)
	}
	return name
}

func jsonFloat(f float64, bits int) json.Number { return json.Number(java.AppendFloat(nil, f, bits)) }
