package codec

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	pr "google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/schema/format"
)

// The names with which Confluent's converter marks what Connect lacks.
const (
	protoUnion = "io.confluent.connect.protobuf.Union"
	protoEnum  = "io.confluent.connect.protobuf.Enum"
	protoTag   = "io.confluent.connect.protobuf.Tag"
)

type protoCodec struct {
	options
	enhanced, optionals, wrappers, rawPrimitives, unionIndex, intEnums, typeNames bool

	// nullIsZero lets a null be written to a field without presence, which readers take for zero or empty.
	nullIsZero bool
	// These are set if optionals and typeNames come only from the connector's defaults.
	impliedOptionals, impliedTypeNames bool
	// These fields keep the form that they have in the subject.
	withoutPresence, withoutTypeName map[protoField]bool
	// marksDefaults tells readers which fields have a default, and so are not null in older records.
	marksDefaults bool
}

// protoField identifies a field by its simple name and that of its message.
type protoField struct{ message, name string }

// typeNameParameter is the parameter of the option confluent.field_meta that has a logical type's name.
const typeNameParameter = "connect.name"

// isDebeziumType reports whether name is that of one of Debezium's logical types.
func isDebeziumType(name string) bool {
	return strings.HasPrefix(name, "io.debezium.time.") || strings.HasPrefix(name, "io.debezium.data.")
}

// isDebeziumParameter reports whether a parameter belongs to such a type, or describes a source column.
func isDebeziumParameter(name string) bool {
	return name == "allowed" || name == "length" || strings.HasPrefix(name, "__debezium.")
}

// protoDescriber makes a proto3 file from a Connect schema.
type protoDescriber struct {
	protoCodec
	imports map[string]bool
	unnamed int
}

func protoScalar(t connect.Type) (name, wrapper string) {
	names := []string{"", "int32", "int32", "int32", "int64", "float", "double", "bool", "string", "bytes"}
	return names[t], strings.ToUpper(names[t][:1]) + names[t][1:] + "Value"
}

func (c protoCodec) describe(s *connect.Schema) (text, name string, err error) {
	const syntax = "syntax = \"proto3\";\n"
	if s.Type < connect.TypeArray && s.Name != connect.DecimalName {
		scalar, wrapper := protoScalar(s.Type)
		return fmt.Sprintf("%spackage google.protobuf;\n\nmessage %s {\n  %s value = 1;\n}\n",
			syntax, wrapper, scalar), "google.protobuf." + wrapper, nil
	}
	if s.Type != connect.TypeStruct {
		return "", "", fmt.Errorf("a Protobuf key or value must be a struct or a primitive, not %s",
			cmp.Or(s.Name, s.Type.String()))
	}
	d := protoDescriber{protoCodec: c, imports: map[string]bool{}}
	name = d.messageName(s)
	pkg, simple := format.SplitName(name)
	body, err := d.message(s, simple, "")
	text = syntax
	if pkg != "" {
		text += "package " + pkg + ";\n"
	}
	for _, file := range slices.Sorted(maps.Keys(d.imports)) {
		text += fmt.Sprintf("import %q;\n", file)
	}
	return text + "\n" + body, name, err
}

func (d *protoDescriber) messageName(s *connect.Schema) string {
	if s.Name != "" {
		return d.fullName(s.Name)
	}
	d.unnamed++
	return "ConnectDefault" + strconv.Itoa(d.unnamed)
}

// A protoScope collects the nested messages and field numbers of a message.
type protoScope struct {
	message string
	indent  string
	nested  string
	bodies  map[string]string
	tag     int
}

func isProtoUnion(s *connect.Schema) bool { return strings.HasPrefix(s.Name, protoUnion) }

func (d *protoDescriber) message(s *connect.Schema, name, indent string) (string, error) {
	scope := &protoScope{message: name, indent: indent + "  ", bodies: map[string]string{}}
	var text strings.Builder
	for _, f := range s.Fields {
		members := []connect.Field{f}
		inner := scope.indent
		closing := ""
		if isProtoUnion(f.Schema) {
			fmt.Fprintf(&text, "%soneof %s {\n", inner, d.name(cmp.Or(
				strings.TrimPrefix(f.Schema.Name[len(protoUnion):], "."), f.Name)))
			members = f.Schema.Fields
			inner, closing = inner+"  ", inner+"}\n"
		}
		for _, m := range members {
			line, err := d.field(scope, m, closing != "")
			if err != nil {
				return "", inField(m.Name, err)
			}
			text.WriteString(inner + line + "\n")
		}
		text.WriteString(closing)
	}
	return fmt.Sprintf("%smessage %s {\n%s%s%s}\n", indent, name, text.String(), scope.nested, indent), nil
}

func (d *protoDescriber) field(scope *protoScope, f connect.Field, inOneof bool) (string, error) {
	s := f.Schema
	element := f.Schema
	if s.Type == connect.TypeArray || s.Type == connect.TypeMap {
		element = s.Value
	}
	id := protoField{scope.message, d.name(f.Name)}
	typ, err := d.typeName(scope, element)
	switch scalar := !strings.Contains(typ, ".") && element.Type != connect.TypeStruct; {
	case err != nil:
		return "", err
	case s.Type == connect.TypeArray:
		typ = "repeated " + typ
	case s.Type == connect.TypeMap:
		if !isInteger(s.Key.Type) && s.Key.Type != connect.TypeString && s.Key.Type != connect.TypeBoolean {
			return "", fmt.Errorf("a Protobuf map cannot have keys of type %s", s.Key.Type)
		}
		key, _ := protoScalar(s.Key.Type)
		typ = "map<" + key + ", " + typ + ">"
	case !scalar || !s.Optional || inOneof:
	case d.wrappers:
		_, wrapper := protoScalar(s.Type)
		typ = ".google.protobuf." + wrapper
		d.imports["google/protobuf/wrappers.proto"] = true
	case d.optionals && !d.withoutPresence[id]:
		typ = "optional " + typ
	}
	scope.tag++
	tag, _ := strconv.Atoi(s.Parameter(protoTag))
	return fmt.Sprintf("%s %s = %d%s;", typ, id.name, cmp.Or(tag, scope.tag), d.fieldMeta(id, element)), nil
}

func (d *protoDescriber) fieldMeta(id protoField, s *connect.Schema) string {
	var params []string
	add := func(key, value string) {
		if value != "" {
			params = append(params, fmt.Sprintf("{ key: %q, value: %s }", key, format.ProtoString(value)))
		}
	}
	if s.Type == connect.TypeInt8 || s.Type == connect.TypeInt16 {
		add("connect.type", strings.ToLower(s.Type.String()))
	} else if s.Name == connect.DecimalName {
		add("precision", s.Parameter(precisionName))
		add("scale", s.Parameter("scale"))
	}
	if d.typeNames && !d.withoutTypeName[id] {
		if isDebeziumType(s.Name) {
			add(typeNameParameter, s.Name)
		}
		for _, p := range s.Parameters {
			if isDebeziumParameter(p.Name) {
				add(p.Name, p.Value)
			}
		}
	}
	if d.marksDefaults && s.Default != nil {
		add("connect.default", "true")
	}
	if params == nil {
		return ""
	}
	d.imports["confluent/meta.proto"] = true
	return " [(confluent.field_meta) = { params: [" + strings.Join(params, ", ") + "] }]"
}

func (d *protoDescriber) typeName(scope *protoScope, s *connect.Schema) (string, error) {
	if known, ok := map[string][2]string{
		connect.DecimalName:   {".confluent.type.Decimal", "confluent/type/decimal.proto"},
		connect.DateName:      {".google.type.Date", "google/type/date.proto"},
		connect.TimeName:      {".google.type.TimeOfDay", "google/type/timeofday.proto"},
		connect.TimestampName: {".google.protobuf.Timestamp", "google/protobuf/timestamp.proto"},
	}[s.Name]; ok {
		d.imports[known[1]] = true
		return known[0], nil
	}
	if s.Type < connect.TypeArray {
		name, _ := protoScalar(s.Type)
		return name, nil
	}
	if s.Type != connect.TypeStruct {
		return "", errors.New("in Protobuf, an array or map cannot directly contain an array or map")
	}
	_, base := format.SplitName(d.messageName(s))
	for name, n := base, 2; ; name, n = base+strconv.Itoa(n), n+1 {
		body, err := d.message(s, name, scope.indent)
		if other, taken := scope.bodies[name]; !taken {
			scope.bodies[name] = body
			scope.nested = scope.nested + "\n" + body
		} else if other != body && err == nil {
			continue
		}
		return name, err
	}
}

func (c protoCodec) encoder(s *connect.Schema, target format.Schema) (encoder, error) {
	messages := target.(*format.Protobuf).File().Messages()
	if messages.Len() == 0 {
		return nil, errors.New("it has no message")
	}
	_, name := format.SplitName(c.fullName(s.Name))
	desc := cmp.Or(messages.ByName(pr.Name(name)), messages.Get(0))
	index := []byte{0}
	if desc.Index() > 0 {
		index = binary.AppendVarint([]byte{2}, int64(desc.Index()))
	}
	return func(dst []byte, v any) ([]byte, error) {
		m := dynamicpb.NewMessage(desc)
		if err := c.fill(m, s, v); err != nil {
			return nil, err
		}
		return proto.MarshalOptions{Deterministic: true}.MarshalAppend(append(dst, index...), m)
	}, nil
}

func isWrapper(m pr.MessageDescriptor) bool {
	return m.FullName().Parent() == "google.protobuf" && m.Fields().Len() == 1 && m.Fields().Get(0).Name() == "value" &&
		m.Fields().Get(0).Message() == nil
}

// setNumbered sets the fields of a well-known message, which are numbered from 1.
func (c protoCodec) setNumbered(m pr.Message, values ...any) error {
	for i, v := range values {
		f := m.Descriptor().Fields().ByNumber(pr.FieldNumber(i + 1))
		if f == nil {
			return fmt.Errorf("the message %s lacks field %d", m.Descriptor().FullName(), i+1)
		}
		if err := c.setField(m, f, &connect.Schema{Type: connect.TypeInt64}, v); err != nil {
			return err
		}
	}
	return nil
}

func (c protoCodec) fill(m pr.Message, s *connect.Schema, v any) error {
	desc := m.Descriptor()
	t, isTime := v.(time.Time)
	d, isDecimal := v.(connect.Decimal)
	t = t.UTC()
	switch {
	case isTime && desc.FullName() == "google.protobuf.Timestamp":
		return c.setNumbered(m, t.Unix(), int64(t.Nanosecond()))
	case isTime && desc.FullName() == "google.type.Date":
		return c.setNumbered(m, int64(t.Year()), int64(t.Month()), int64(t.Day()))
	case isTime && desc.FullName() == "google.type.TimeOfDay":
		return c.setNumbered(m, t.Unix()/3600, int64(t.Minute()), int64(t.Second()), int64(t.Nanosecond()))
	case isDecimal && desc.FullName() == "confluent.type.Decimal":
		return c.setNumbered(m, d.Bytes(), int64(len(strings.TrimPrefix(d.Unscaled.String(), "-"))), int64(d.Scale))
	case s.Type != connect.TypeStruct && isWrapper(desc):
		return c.setField(m, desc.Fields().Get(0), s, v)
	}
	st, err := structOf(s, v)
	if err != nil {
		return err
	}
	for i, f := range s.Fields {
		value := c.orDefault(f.Schema, st.Values[i])
		switch field := desc.Fields().ByName(pr.Name(c.name(f.Name))); {
		case value == nil && f.Schema.Optional:
			err = c.checkNull(field)
		case value == nil:
			err = mismatch(f.Schema, nil)
		case isProtoUnion(f.Schema):
			err = c.fill(m, f.Schema, value)
		case field == nil:
			err = fmt.Errorf("the message %s lacks it", desc.FullName())
		default:
			err = c.setField(m, field, f.Schema, value)
		}
		if err != nil {
			return inField(f.Name, err)
		}
	}
	return nil
}

// checkNull rejects a null that would be read as zero. Arrays and maps are exempt: no form of theirs has a null.
func (c protoCodec) checkNull(f pr.FieldDescriptor) error {
	if c.nullIsZero || f == nil || f.HasPresence() || f.Cardinality() == pr.Repeated {
		return nil
	}
	return errors.New("its null would be read as zero or empty, because the Protobuf field is not optional; " +
		"write a schema with optional fields by setting the converter's optional.for.nullables=true, " +
		"or accept the zero with optional.for.nullables=false")
}

func (c protoCodec) setField(m pr.Message, f pr.FieldDescriptor, s *connect.Schema, v any) error {
	list, isList := v.([]any)
	entries, isMap := v.(connect.Map)
	if isList != f.IsList() || isMap != f.IsMap() || (isList || isMap) != (s.Value != nil) {
		return fmt.Errorf("a value of type %s does not fit the field %s", s.Type, f.FullName())
	}
	for _, e := range list {
		value, err := c.protoValue(f, s.Value, e)
		if err != nil {
			return err
		}
		m.Mutable(f).List().Append(value)
	}
	for _, e := range entries {
		key, keyErr := c.protoValue(f.MapKey(), s.Key, e.Key)
		value, err := c.protoValue(f.MapValue(), s.Value, e.Value)
		if err = cmp.Or(keyErr, err); err != nil {
			return err
		}
		m.Mutable(f).Map().Set(key.MapKey(), value)
	}
	if isList || isMap {
		return nil
	}
	value, err := c.protoValue(f, s, v)
	if err == nil {
		m.Set(f, value)
	}
	return err
}

func (c protoCodec) protoValue(f pr.FieldDescriptor, s *connect.Schema, v any) (pr.Value, error) {
	if v == nil {
		return pr.Value{}, errors.New("in Protobuf, an array or map cannot contain null")
	}
	switch kind := f.Kind(); kind {
	case pr.MessageKind, pr.GroupKind:
		m := dynamicpb.NewMessage(f.Message())
		return pr.ValueOfMessage(m), c.fill(m, s, v)
	case pr.FloatKind:
		x, err := floatOf(s, v)
		return pr.ValueOfFloat32(float32(x)), err
	case pr.DoubleKind:
		x, err := floatOf(s, v)
		return pr.ValueOfFloat64(x), err
	case pr.BoolKind, pr.StringKind, pr.BytesKind:
		_, isBool := v.(bool)
		_, isString := v.(string)
		_, isBytes := v.([]byte)
		if isBool && kind == pr.BoolKind || isString && kind == pr.StringKind || isBytes && kind == pr.BytesKind {
			return pr.ValueOf(v), nil
		}
		return pr.Value{}, fmt.Errorf("a value of Go type %T cannot be written as Protobuf's %s", v, kind)
	case pr.EnumKind:
		if name, ok := v.(string); ok {
			if e := f.Enum().Values().ByName(pr.Name(name)); e != nil {
				return pr.ValueOfEnum(e.Number()), nil
			}
			return pr.Value{}, fmt.Errorf("the value is not in the enum %s", f.Enum().FullName())
		}
	}
	n, err := integerOf(s, v)
	if err != nil {
		return pr.Value{}, err
	}
	return protoInteger(f.Kind(), n)
}

func protoInteger(kind pr.Kind, n int64) (pr.Value, error) {
	value := pr.ValueOfInt32(int32(n))
	fits := n == int64(int32(n))
	switch kind {
	case pr.Int64Kind, pr.Sint64Kind, pr.Sfixed64Kind:
		return pr.ValueOfInt64(n), nil
	case pr.Uint64Kind, pr.Fixed64Kind:
		return pr.ValueOfUint64(uint64(n)), nil
	case pr.Uint32Kind, pr.Fixed32Kind:
		value = pr.ValueOfUint32(uint32(n))
		fits = n >= 0 && n <= math.MaxUint32
	case pr.EnumKind:
		value = pr.ValueOfEnum(pr.EnumNumber(n))
	}
	if !fits {
		return value, fmt.Errorf("%d is out of range for Protobuf's %s", n, kind)
	}
	return value, nil
}
