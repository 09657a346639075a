package schema

import (
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/text/rawjson"
)

// A protoForm is how a message appears in JSON.
type protoForm uint8

const (
	objectForm    protoForm = iota // an object with its fields
	wrapperForm                    // the value of its only field, as for Int64Value
	timestampForm                  // google.protobuf.Timestamp
	libraryForm                    // what package protojson makes of it, as for Struct and Any
)

// protoMessage is a type of message, compiled for protoReader and protoWriter. A recursive type is a cycle.
type protoMessage struct {
	of     protoreflect.MessageDescriptor
	schema *decode.Schema // nil for a schema from a file, which has no typed style
	forms  [styles]protoForm

	fields   []*protoField // in the order of their declaration, and then the extensions by name
	byNumber []*protoField // those with low numbers
	sparse   map[uint64]*protoField
	byName   map[string]*protoField // by both names that JSON may have, without extensions
	oneofs   int
	required []*protoField
	checked  []*protoField
	// isChecked means that valid wire data may still be an invalid message, for the reasons of protoField.checked.
	isChecked bool
}

// protoField is a field of a protoMessage.
type protoField struct {
	kind   protoreflect.Kind
	wire   protowire.Type // of one value
	isList bool
	isMap  bool
	// packable means that a list may also have its values in one run of bytes.
	packable    bool
	hasPresence bool
	isExtension bool
	needsUTF8   bool
	// checked means that the field is required, that its logical type may reject a value, or that this holds for a
	// field in its message. A selection cannot skip it.
	checked bool
	// isPlain means that the values are signed integers, doubles or valid strings, without a logical type.
	isPlain bool
	index   int
	oneof   int            // the index of its oneof, or -1
	message *protoMessage  // of a message, a group or the entries of a map
	schema  *decode.Schema // of one value: of an element for a list or map; nil without the typed style

	of      protoreflect.FieldDescriptor
	labels  [styles]string // the name in quotes, and a colon
	symbols map[int32]string
	numbers map[string]int32 // of the symbols
	isNull  bool             // it has the enum google.protobuf.NullValue

	tag        []byte // of one value, or of the run of a packed list
	isPacked   bool   // a writer packs the list
	isRequired bool
	takesNull  bool // JSON's null is a value, and does not mean that the field is not set
	ownsNames  bool // protoMessage.byName has this field under both of its names
}

func (m *protoMessage) field(number uint64) *protoField {
	if number < uint64(len(m.byNumber)) {
		return m.byNumber[number]
	}
	return m.sparse[number]
}

// protoCodec converts the messages of one file. It compiles each message when it first needs it.
type protoCodec struct {
	types protoTypes

	mu       sync.Mutex
	schemas  *protoSchemas // nil for a schema from a file
	messages map[protoreflect.MessageDescriptor]*protoMessage
}

func newProtoCodec(file protoreflect.FileDescriptor, schemas *protoSchemas) (*protoCodec, error) {
	types, err := typesOf(file)
	messages := map[protoreflect.MessageDescriptor]*protoMessage{}
	return &protoCodec{types: types, schemas: schemas, messages: messages}, err
}

func (c *protoCodec) message(of protoreflect.MessageDescriptor) *protoMessage {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.compile(of)
}

func (c *protoCodec) compile(of protoreflect.MessageDescriptor) *protoMessage {
	if m := c.messages[of]; m != nil {
		return m
	}
	// Until its fields are known, the message counts as checked. That is safe for the fields that refer back to it.
	m := &protoMessage{of: of, forms: formsOf(of), oneofs: of.Oneofs().Len(), isChecked: true}
	m.byName = map[string]*protoField{}
	c.messages[of] = m
	if c.schemas != nil {
		m.schema = c.schemas.messageSchema(of)
	}
	for i := range of.Fields().Len() {
		c.addField(m, of.Fields().Get(i))
	}
	for _, f := range slices.Backward(m.fields) {
		m.byName[f.of.TextName()] = f
	}
	for _, f := range slices.Backward(m.fields) { // a JSON name wins over the text name of another field
		m.byName[f.of.JSONName()] = f
	}
	for _, f := range m.fields {
		f.ownsNames = m.byName[f.of.TextName()] == f && m.byName[f.of.JSONName()] == f
	}
	for _, extension := range c.types.extensions[of.FullName()] {
		c.addField(m, extension)
	}
	m.isChecked = len(m.checked) > 0 || m.forms[typedStyle] == libraryForm
	return m
}

var plainKinds = []protoreflect.Kind{
	protoreflect.Int32Kind, protoreflect.Int64Kind, protoreflect.Sint32Kind, protoreflect.Sint64Kind,
	protoreflect.DoubleKind,
}

func (c *protoCodec) addField(m *protoMessage, of protoreflect.FieldDescriptor) {
	f := newProtoField(of)
	f.index = len(m.fields)
	m.fields = append(m.fields, f)
	if of.Message() != nil {
		f.message = c.compile(of.Message())
	}
	if m.schema != nil && !f.isExtension && f.index < len(m.schema.Fields) {
		f.schema = m.schema.Fields[f.index].Schema
		if f.isList || f.isMap {
			f.schema = f.schema.Elem
		}
		f.isPlain = !f.schema.Converts() && (f.needsUTF8 || slices.Contains(plainKinds, f.kind))
	}
	if f.isRequired {
		m.required = append(m.required, f)
	}
	f.checked = !f.isExtension && (f.isRequired || f.schema.MayReject() || f.message != nil && f.message.isChecked)
	if f.checked {
		m.checked = append(m.checked, f)
	}

	// Field numbers go up to 2^29, so the table has only those that leave it reasonably full.
	const spare = 64
	number := int(of.Number())
	if number >= 4*m.of.Fields().Len()+spare {
		if m.sparse == nil {
			m.sparse = map[uint64]*protoField{}
		}
		m.sparse[uint64(number)] = f
		return
	}
	m.byNumber = append(m.byNumber, make([]*protoField, max(number+1-len(m.byNumber), 0))...)
	m.byNumber[number] = f
}

func newProtoField(of protoreflect.FieldDescriptor) *protoField {
	f := &protoField{
		of: of, kind: of.Kind(), wire: wireType(of.Kind()), isList: of.IsList(), isMap: of.IsMap(),
		hasPresence: of.HasPresence(), isExtension: of.IsExtension(), oneof: -1,
		isRequired: of.Cardinality() == protoreflect.Required,
	}
	f.packable = f.isList && f.wire != protowire.BytesType && f.wire != protowire.StartGroupType
	f.isPacked = f.packable && of.IsPacked()
	f.needsUTF8 = f.kind == protoreflect.StringKind && needsUTF8(of)
	f.tag = protowire.AppendTag(nil, of.Number(), f.wire)
	if f.isPacked {
		f.tag = protowire.AppendTag(nil, of.Number(), protowire.BytesType)
	}
	if oneof := of.ContainingOneof(); oneof != nil && !oneof.IsSynthetic() {
		f.oneof = oneof.Index()
	}
	name := string(of.Name())
	for s, name := range [styles]string{name, of.TextName(), of.JSONName(), name} {
		f.labels[s] = string(rawjson.AppendString(nil, name, protoDialect)) + ":"
	}
	if enum := of.Enum(); enum != nil {
		f.isNull = enum.FullName() == "google.protobuf.NullValue"
		f.symbols = map[int32]string{}
		f.numbers = map[string]int32{}
		for i := enum.Values().Len() - 1; i >= 0; i-- { // of aliases, the first counts
			symbol := enum.Values().Get(i)
			f.symbols[int32(symbol.Number())] = string(symbol.Name())
			f.numbers[string(symbol.Name())] = int32(symbol.Number())
		}
	}
	f.takesNull = f.isNull || of.Message() != nil && of.Message().FullName() == "google.protobuf.Value"
	return f
}

// needsUTF8 reports whether the library rejects a string that is not UTF-8.
func needsUTF8(of protoreflect.FieldDescriptor) bool {
	if f, ok := of.(interface{ EnforceUTF8() bool }); ok && of.Syntax() == protoreflect.Editions {
		return f.EnforceUTF8()
	}
	return of.Syntax() == protoreflect.Proto3
}

func wireType(kind protoreflect.Kind) protowire.Type {
	switch kind {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.GroupKind:
		return protowire.StartGroupType
	case protoreflect.FloatKind, protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind:
		return protowire.Fixed32Type
	case protoreflect.DoubleKind, protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind:
		return protowire.Fixed64Type
	default:
		return protowire.VarintType
	}
}

// wrapperNames are the messages that Protobuf's JSON shows as their only field.
var wrapperNames = []protoreflect.Name{
	"BoolValue", "Int32Value", "Int64Value", "UInt32Value", "UInt64Value", "FloatValue", "DoubleValue", "StringValue",
	"BytesValue",
}

// formsOf returns the form of a message in each style. A schema may redefine the well-known types, so their fields are
// checked.
func formsOf(m protoreflect.MessageDescriptor) (forms [styles]protoForm) {
	if m.ParentFile().Package() != "google.protobuf" {
		return forms
	}
	if isTimestamp(m) {
		return [styles]protoForm{timestampForm, timestampForm, timestampForm, timestampForm}
	}
	forms = [styles]protoForm{objectForm, libraryForm, libraryForm, libraryForm}
	switch wrapped := wrappedField(m); {
	case wrapped != nil:
		forms[typedStyle] = wrapperForm
		if strings.HasSuffix(string(m.Name()), "Value") {
			forms[legacyStyle] = wrapperForm
		}
		if slices.Contains(wrapperNames, m.Name()) && wrapped.Number() == 1 {
			forms[nativeStyle] = wrapperForm
			forms[standardStyle] = wrapperForm
		}
	case hasOwnJSON(m):
		forms[typedStyle] = libraryForm
	}
	return forms
}

func isTimestamp(m protoreflect.MessageDescriptor) bool {
	has := func(i int, name protoreflect.Name, kind protoreflect.Kind) bool {
		f := m.Fields().Get(i)
		return f.Name() == name && f.Kind() == kind && int(f.Number()) == i+1 && !f.IsList()
	}
	return m.FullName() == "google.protobuf.Timestamp" && m.Fields().Len() == 2 &&
		has(0, "seconds", protoreflect.Int64Kind) && has(1, "nanos", protoreflect.Int32Kind)
}
