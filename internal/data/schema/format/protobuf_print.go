package format

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protodesc"
	pr "google.golang.org/protobuf/reflect/protoreflect"
)

// Identity prints the compiled file as .proto text, without comments and with full type names.
// Normalization sorts imports, fields and enum values. Messages keep their indexes, because the
// wire format refers to them by index.
func (p *Protobuf) Identity(normalize bool) string {
	w := protoPrinter{schema: p, normalize: normalize}
	f := p.file
	if f.Syntax() == pr.Editions {
		w.line("edition = %q;",
			strings.TrimPrefix(protodesc.ToFileDescriptorProto(f).GetEdition().String(), "EDITION_"))
	} else {
		w.line("syntax = %q;", f.Syntax())
	}
	if f.Package() != "" {
		w.line("package %s;", f.Package())
	}
	imports := each(f.Imports())
	if normalize {
		slices.SortFunc(imports, func(a, b pr.FileImport) int { return cmp.Compare(a.Path(), b.Path()) })
	}
	w.gap()
	for _, i := range imports {
		if i.IsPublic {
			w.line("import public %s;", ProtoString(i.Path()))
		} else {
			w.line("import %s;", ProtoString(i.Path()))
		}
	}
	w.gap()
	w.optionLines(f)
	w.gap()
	w.scope(f, nil)
	return strings.TrimSpace(string(w.out)) + "\n"
}

type protoPrinter struct {
	schema    *Protobuf
	normalize bool
	out       []byte
	depth     int
}

func (w *protoPrinter) line(format string, args ...any) {
	w.out = append(fmt.Appendf(append(w.out, strings.Repeat("  ", w.depth)...), format, args...), '\n')
}

func (w *protoPrinter) gap() {
	if w.out[len(w.out)-2] != '\n' {
		w.out = append(w.out, '\n')
	}
}

func (w *protoPrinter) block(head string, body func()) {
	w.line("%s {", head)
	w.depth++
	body()
	w.depth--
	w.line("}")
}

// ProtoString returns s as a string literal of a .proto file.
func ProtoString(s string) string {
	out := []byte{'"'}
	valid := utf8.ValidString(s)
	for _, c := range []byte(s) {
		switch {
		case c == '"' || c == '\\':
			out = append(out, '\\', c)
		case c < ' ' || c == 0x7f || c > 0x7f && !valid:
			out = fmt.Appendf(out, `\%03o`, c)
		default:
			out = append(out, c)
		}
	}
	return string(out) + `"`
}

// A protoScope is a file or a message.
type protoScope interface {
	Messages() pr.MessageDescriptors
	Enums() pr.EnumDescriptors
	Extensions() pr.ExtensionDescriptors
}

func isGroup(f pr.FieldDescriptor) bool { return f.Kind() == pr.GroupKind && f.Syntax() == pr.Proto2 }

func realOneof(f pr.FieldDescriptor) pr.OneofDescriptor {
	if o := f.ContainingOneof(); o != nil && !o.IsSynthetic() {
		return o
	}
	return nil
}

// ordered sorts fields for normalization, unless one is a group: moving that would move its message.
func (w *protoPrinter) ordered(fields []pr.FieldDescriptor) []pr.FieldDescriptor {
	if w.normalize && !slices.ContainsFunc(fields, isGroup) {
		slices.SortStableFunc(fields, func(a, b pr.FieldDescriptor) int { return cmp.Compare(a.Number(), b.Number()) })
	}
	return fields
}

// declaresMessage reports whether a field declares its message implicitly.
func declaresMessage(f pr.FieldDescriptor) bool { return f.IsMap() || isGroup(f) }

// declarations prints the messages and extensions of a scope, each in order and only once.
type declarations struct {
	w          *protoPrinter
	messages   []pr.MessageDescriptor
	extensions []pr.FieldDescriptor
	byField    map[int]bool // the indexes of the messages that a field declares
	byGroup    map[int]int  // for those that an extension declares, the position of that extension

	nextMessage, nextExtension int
}

func (d *declarations) messagesBefore(end int) {
	for ; d.nextMessage < end; d.nextMessage++ {
		m := d.messages[d.nextMessage]
		if extension, ok := d.byGroup[m.Index()]; ok {
			d.extensionsBefore(extension + 1)
		} else if !d.byField[m.Index()] {
			d.w.block("message "+string(m.Name()), func() { d.w.message(m) })
		}
	}
}

func (d *declarations) extensionsBefore(end int) {
	for ; d.nextExtension < end; d.nextExtension++ {
		f := d.extensions[d.nextExtension]
		d.w.block("extend ."+string(f.ContainingMessage().FullName()), func() { d.w.field(f) })
	}
}

// members prints the fields, messages and extensions of a scope so that the messages keep their
// indexes. A map or a group takes an index too. Sorted maps exchange theirs, which no record uses.
func (w *protoPrinter) members(s protoScope, fields []pr.FieldDescriptor) {
	d := declarations{
		w:          w,
		messages:   each(s.Messages()),
		extensions: w.ordered(each(s.Extensions())),
		byField:    map[int]bool{},
		byGroup:    map[int]int{},
	}
	for i, f := range d.extensions {
		if isGroup(f) {
			d.byGroup[f.Message().Index()] = i
		}
	}
	for _, f := range fields {
		if declaresMessage(f) {
			d.byField[f.Message().Index()] = true
		}
	}
	indexes := slices.Sorted(maps.Keys(d.byField))
	precede := func(fields ...pr.FieldDescriptor) {
		for _, f := range fields {
			if declaresMessage(f) {
				d.messagesBefore(indexes[0])
				indexes = indexes[1:]
			}
		}
	}
	printed := map[pr.FullName]bool{}
	for _, f := range fields {
		if o := realOneof(f); o == nil {
			precede(f)
			w.field(f)
		} else if !printed[o.FullName()] {
			printed[o.FullName()] = true
			precede(each(o.Fields())...)
			w.block("oneof "+string(o.Name()), func() {
				w.optionLines(o)
				for _, member := range w.ordered(each(o.Fields())) {
					w.field(member)
				}
			})
		}
	}
	if len(d.byGroup) == 0 {
		d.extensionsBefore(len(d.extensions))
	}
	d.messagesBefore(len(d.messages))
	d.extensionsBefore(len(d.extensions))
}

// scope prints fields and declarations.
func (w *protoPrinter) scope(s protoScope, fields []pr.FieldDescriptor) {
	w.members(s, fields)
	for _, e := range each(s.Enums()) {
		w.block("enum "+string(e.Name()), func() { w.enum(e) })
	}
	if f, ok := s.(pr.FileDescriptor); ok {
		for _, service := range each(f.Services()) {
			w.block("service "+string(service.Name()), func() { w.service(service) })
		}
	}
}

func (w *protoPrinter) message(m pr.MessageDescriptor) {
	w.optionLines(m)
	for _, r := range each(m.ReservedRanges()) {
		w.line("reserved %s;", protoRange(int(r[0]), int(r[1])-1))
	}
	w.reservedNames(m, m.ReservedNames())
	for _, r := range each(m.ExtensionRanges()) {
		w.line("extensions %s;", protoRange(int(r[0]), int(r[1])-1))
	}
	w.scope(m, w.ordered(each(m.Fields())))
}

func protoRange(first, last int) string {
	if first == last {
		return fmt.Sprint(first)
	}
	return fmt.Sprintf("%d to %d", first, last)
}

func (w *protoPrinter) reservedNames(d pr.Descriptor, names pr.Names) {
	for _, name := range each(names) {
		if d.Syntax() == pr.Editions {
			w.line("reserved %s;", name)
		} else {
			w.line("reserved %s;", ProtoString(string(name)))
		}
	}
}

func protoType(f pr.FieldDescriptor) string {
	switch {
	case f.IsMap():
		return "map<" + protoType(f.MapKey()) + ", " + protoType(f.MapValue()) + ">"
	case f.Message() != nil:
		return "." + string(f.Message().FullName())
	case f.Enum() != nil:
		return "." + string(f.Enum().FullName())
	}
	return f.Kind().String()
}

func defaultJSONName(name pr.Name) string {
	words := strings.Split(string(name), "_")
	for i, word := range words {
		if i > 0 && word != "" {
			words[i] = strings.ToUpper(word[:1]) + word[1:]
		}
	}
	return strings.Join(words, "")
}

func (w *protoPrinter) field(f pr.FieldDescriptor) {
	label := ""
	switch {
	case f.IsMap() || realOneof(f) != nil:
	case f.IsList() || f.Syntax() == pr.Proto2 || f.ContainingOneof() != nil:
		label = f.Cardinality().String() + " "
	}
	var options []string
	if f.HasDefault() {
		options = append(options, "default = "+protoValue(f, f.Default()))
	}
	if !f.IsExtension() && f.JSONName() != "" && f.JSONName() != defaultJSONName(f.Name()) {
		options = append(options, "json_name = "+ProtoString(f.JSONName()))
	}
	suffix := bracketed(append(options, w.options(f)...))
	if isGroup(f) {
		w.block(fmt.Sprintf("%sgroup %s = %d%s", label, f.Message().Name(), f.Number(), suffix), func() {
			w.message(f.Message())
		})
		return
	}
	w.line("%s%s %s = %d%s;", label, protoType(f), f.Name(), f.Number(), suffix)
}

func bracketed(options []string) string {
	if len(options) == 0 {
		return ""
	}
	return " [" + strings.Join(options, ", ") + "]"
}

func (w *protoPrinter) enum(e pr.EnumDescriptor) {
	w.optionLines(e)
	for _, r := range each(e.ReservedRanges()) {
		w.line("reserved %s;", protoRange(int(r[0]), int(r[1])))
	}
	w.reservedNames(e, e.ReservedNames())
	values := each(e.Values())
	if w.normalize && len(values) > 0 { // the first value is the default
		slices.SortStableFunc(values[1:], func(a, b pr.EnumValueDescriptor) int {
			return cmp.Compare(a.Number(), b.Number())
		})
	}
	for _, v := range values {
		w.line("%s = %d%s;", v.Name(), v.Number(), bracketed(w.options(v)))
	}
}

func (w *protoPrinter) service(s pr.ServiceDescriptor) {
	w.optionLines(s)
	stream := map[bool]string{true: "stream "}
	for _, m := range each(s.Methods()) {
		head := fmt.Sprintf("rpc %s(%s.%s) returns (%s.%s)", m.Name(), stream[m.IsStreamingClient()],
			m.Input().FullName(), stream[m.IsStreamingServer()], m.Output().FullName())
		if len(w.options(m)) == 0 {
			w.line("%s;", head)
		} else {
			w.block(head, func() { w.optionLines(m) })
		}
	}
}

func (w *protoPrinter) optionLines(d pr.Descriptor) {
	for _, o := range w.options(d) {
		w.line("option %s;", o)
	}
}

func (w *protoPrinter) options(d pr.Descriptor) []string {
	return protoMembers(w.schema.Options(d), "(%s)", " = ")
}

// protoMembers prints the fields of an option message in order, a repeated one once per element.
func protoMembers(m pr.Message, extension, separator string) (out []string) {
	var fields []pr.FieldDescriptor
	m.Range(func(f pr.FieldDescriptor, _ pr.Value) bool {
		fields = append(fields, f)
		return true
	})
	slices.SortFunc(fields, func(a, b pr.FieldDescriptor) int { return cmp.Compare(a.Number(), b.Number()) })
	for _, f := range fields {
		var values []string
		v := m.Get(f)
		switch {
		case f.IsMap():
			v.Map().Range(func(k pr.MapKey, v pr.Value) bool {
				values = append(values, fmt.Sprintf("{ key: %s, value: %s }", protoValue(f.MapKey(), k.Value()),
					protoValue(f.MapValue(), v)))
				return true
			})
			slices.Sort(values)
		case f.IsList():
			for _, e := range each(v.List()) {
				values = append(values, protoValue(f, e))
			}
		default:
			values = []string{protoValue(f, v)}
		}
		name := string(f.Name())
		if f.IsExtension() {
			name = fmt.Sprintf(extension, f.FullName())
		}
		for _, v := range values {
			out = append(out, name+separator+v)
		}
	}
	return out
}

func protoValue(f pr.FieldDescriptor, v pr.Value) string {
	switch f.Kind() {
	case pr.MessageKind, pr.GroupKind:
		return "{ " + strings.Join(protoMembers(v.Message(), "[%s]", ": "), ", ") + " }"
	case pr.StringKind:
		return ProtoString(v.String())
	case pr.BytesKind:
		return ProtoString(string(v.Bytes()))
	case pr.EnumKind:
		if e := f.Enum().Values().ByNumber(v.Enum()); e != nil {
			return string(e.Name())
		}
	}
	return strings.ToLower(strings.TrimPrefix(fmt.Sprint(v.Interface()), "+")) // +Inf and NaN are spelled inf and nan
}
