package format

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/linker"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// Protobuf is a compiled .proto file.
type Protobuf struct {
	file linker.File
	text string
}

// rootFile is the file name of the schema itself.
const rootFile = "default"

// ParseProtobuf parses .proto text, or a FileDescriptorProto in base64. It may import its
// dependencies, google/protobuf/*, and the built-in files of google/type and confluent.
func ParseProtobuf(text string, deps []Dependency) (*Protobuf, error) {
	sources := map[string]string{}
	for _, d := range deps {
		sources[d.Name] = d.Text
	}
	sources[rootFile] = text
	file, err := compileProtobuf(sources)
	if err != nil && rewriteOptions(sources) {
		var rewritten error
		if file, rewritten = compileProtobuf(sources); rewritten == nil {
			err = nil // otherwise, the first error is the one about the text as it was given
		}
	}
	if err != nil {
		return nil, err
	}
	p := &Protobuf{file, text}
	if _, serialized := decodeDescriptor(text); serialized {
		// The text is what is stored, so it is the text that must be valid.
		return ParseProtobuf(p.Identity(false), deps)
	}
	return p, nil
}

// rewriteOptions applies standardOptions to all sources, and reports whether any has changed.
func rewriteOptions(sources map[string]string) (changed bool) {
	size := 0
	for name, text := range sources {
		sources[name] = standardOptions(text)
		changed = changed || sources[name] != text
		size += len(sources[name])
		if size > MaxTotalBytes {
			return false
		}
	}
	return changed
}

// compileProtobuf compiles the source rootFile.
func compileProtobuf(sources map[string]string) (linker.File, error) {
	compiler := protocompile.Compiler{
		MaxParallelism: 1,
		Resolver: protocompile.WithStandardImports(
			protocompile.ResolverFunc(func(name string) (protocompile.SearchResult, error) {
				source, ok := sources[name]
				if !ok {
					if source = builtinProto(name); source == "" {
						return protocompile.SearchResult{}, fmt.Errorf("import %q is not among the schema's references",
							name)
					}
				}
				return protoSource(name, source)
			})),
	}
	files, err := compiler.Compile(context.Background(), rootFile)
	if panicked := (protocompile.PanicError{}); errors.As(err, &panicked) {
		return nil, fmt.Errorf("malformed descriptor %s", panicked.File)
	} else if err != nil {
		return nil, err
	}
	return files[0], nil
}

func decodeDescriptor(text string) ([]byte, bool) {
	raw, err := base64.StdEncoding.DecodeString(strings.TrimSpace(text))
	return raw, err == nil
}

func protoSource(name, text string) (result protocompile.SearchResult, err error) {
	raw, serialized := decodeDescriptor(text)
	if !serialized {
		if err := checkProtoDepth(text); err != nil {
			return result, err
		}
		if strings.Contains(text, mapEntryOption) {
			return withExplicitMaps(name, text)
		}
		return protocompile.SearchResult{Source: strings.NewReader(text)}, nil
	}
	file := &descriptorpb.FileDescriptorProto{}
	if err := (proto.UnmarshalOptions{RecursionLimit: MaxDepth}).Unmarshal(raw, file); err != nil {
		return result, fmt.Errorf("neither .proto text nor a serialized descriptor: %w", err)
	}
	file.Name = &name
	file.SourceCodeInfo = nil
	// The compiler trusts a descriptor's structure, such as its indexes.
	if _, err := (protodesc.FileOptions{AllowUnresolvable: true}).New(file, nil); err != nil {
		return result, err
	}
	setJSONNames(file.Extension, file.MessageType)
	return protocompile.SearchResult{Proto: file}, nil
}

// setJSONNames adds the default JSON names, which generated code omits and the compiler expects.
func setJSONNames(fields []*descriptorpb.FieldDescriptorProto, messages []*descriptorpb.DescriptorProto) {
	for _, f := range fields {
		if f.JsonName == nil {
			f.JsonName = new(defaultJSONName(protoreflect.Name(f.GetName())))
		}
	}
	for _, m := range messages {
		setJSONNames(m.Field, nil)
		setJSONNames(m.Extension, m.NestedType)
	}
}

// checkProtoDepth bounds the nesting of brackets outside strings and comments.
func checkProtoDepth(text string) error {
	depth := 0
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"' || c == '\'':
			for i++; i < len(text) && text[i] != c && text[i] != '\n'; i++ {
				if text[i] == '\\' {
					i++
				}
			}
		case strings.HasPrefix(text[i:], "//"):
			comment, _, _ := strings.Cut(text[i:], "\n")
			i += len(comment)
		case strings.HasPrefix(text[i:], "/*"):
			comment, _, _ := strings.Cut(text[i+2:], "*/")
			i += len(comment) + 3
		case c == '{' || c == '[' || c == '<':
			if depth++; depth > MaxDepth {
				return fmt.Errorf("nested more than %d levels deep", MaxDepth)
			}
		case c == '}' || c == ']' || c == '>':
			depth = max(depth-1, 0)
		}
	}
	return nil
}

// IsBuiltinProto reports whether a schema can import a file without a reference.
func IsBuiltinProto(name string) bool {
	return strings.HasPrefix(name, "google/protobuf/") || builtinProto(name) != ""
}

// builtinProto returns the files that clients import without registering them.
func builtinProto(name string) string {
	const google = `syntax = "proto3"; package google.type; `
	switch name {
	case metaFile:
		return `syntax = "proto3"; package confluent; import "google/protobuf/descriptor.proto";
			message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3;
				repeated Rule rules = 4; }
			message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
			extend google.protobuf.FileOptions { Meta file_meta = 1088; }
			extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
			extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
			extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
			extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }`
	case "confluent/type/decimal.proto", "confluent/types/decimal.proto":
		return `syntax = "proto3"; package confluent.type; message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }`
	case "confluent/type/variant.proto":
		return `syntax = "proto3"; package confluent.type; message Variant { bytes metadata = 1; bytes value = 2; }`
	case "google/type/phone_number.proto":
		return google + `message PhoneNumber { message ShortCode { string region_code = 1; string number = 2; }
			oneof kind { string e164_number = 1; ShortCode short_code = 2; } string extension = 3; }`
	case "google/type/date.proto":
		return google + `message Date { int32 year = 1; int32 month = 2; int32 day = 3; }`
	case "google/type/timeofday.proto":
		return google + `message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }`
	case "google/type/money.proto":
		return google + `message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }`
	case "google/type/latlng.proto":
		return google + `message LatLng { double latitude = 1; double longitude = 2; }`
	case "google/type/decimal.proto":
		return google + `message Decimal { string value = 1; }`
	case "google/type/fraction.proto":
		return google + `message Fraction { int64 numerator = 1; int64 denominator = 2; }`
	case "google/type/quaternion.proto":
		return google + `message Quaternion { double x = 1; double y = 2; double z = 3; double w = 4; }`
	case "google/type/expr.proto":
		return google +
			`message Expr { string expression = 1; string title = 2; string description = 3; string location = 4; }`
	case "google/type/interval.proto":
		return google + `import "google/protobuf/timestamp.proto";
			message Interval { google.protobuf.Timestamp start_time = 1; google.protobuf.Timestamp end_time = 2; }`
	case "google/type/color.proto":
		return google + `import "google/protobuf/wrappers.proto";
			message Color { float red = 1; float green = 2; float blue = 3; google.protobuf.FloatValue alpha = 4; }`
	case "google/type/datetime.proto":
		return google + `import "google/protobuf/duration.proto";
			message DateTime { int32 year = 1; int32 month = 2; int32 day = 3; int32 hours = 4; int32 minutes = 5; int32 seconds = 6;
				int32 nanos = 7; oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; } }
			message TimeZone { string id = 1; string version = 2; }`
	case "google/type/postal_address.proto":
		return google + `message PostalAddress { int32 revision = 1; string region_code = 2; string language_code = 3;
			string postal_code = 4; string sorting_code = 5; string administrative_area = 6; string locality = 7; string sublocality = 8;
			repeated string address_lines = 9; repeated string recipients = 10; string organization = 11; }`
	case "google/type/dayofweek.proto":
		return google +
			builtinEnum("DayOfWeek", "DAY_OF_WEEK_UNSPECIFIED MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY")
	case "google/type/month.proto":
		return google +
			builtinEnum("Month", "MONTH_UNSPECIFIED JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER")
	case "google/type/calendar_period.proto":
		return google +
			builtinEnum("CalendarPeriod", "CALENDAR_PERIOD_UNSPECIFIED DAY WEEK FORTNIGHT MONTH QUARTER HALF YEAR")
	}
	return ""
}

func builtinEnum(name, values string) string {
	text := "enum " + name + " {"
	for i, v := range strings.Fields(values) {
		text += fmt.Sprintf(" %s = %d;", v, i)
	}
	return text + " }"
}

// File returns the compiled file.
func (p *Protobuf) File() protoreflect.FileDescriptor { return p.file }

// Text returns the .proto text as it was given, with its comments. A descriptor, and a normalized
// schema, are printed.
func (p *Protobuf) Text(normalize bool) string {
	if normalize {
		return p.Identity(true)
	}
	return p.text
}

// Format returns the schema in a format of the REST interface, or "" for an unknown format.
func (p *Protobuf) Format(name string) (string, error) {
	if name != "serialized" {
		return "", nil
	}
	raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(protodesc.ToFileDescriptorProto(p.file))
	return base64.StdEncoding.EncodeToString(raw), err
}

// Options returns the options of a descriptor in the file or its imports, with the custom options
// that the file can see resolved.
func (p *Protobuf) Options(d protoreflect.Descriptor) protoreflect.Message {
	options := d.Options()
	raw, err := proto.Marshal(options)
	if err != nil || len(raw) == 0 {
		return options.ProtoReflect()
	}
	resolved := options.ProtoReflect().New()
	if (proto.UnmarshalOptions{
		Resolver:       linker.ResolverFromFile(p.file),
		RecursionLimit: MaxDepth,
	}).Unmarshal(raw, resolved.Interface()) != nil {
		return options.ProtoReflect()
	}
	return resolved
}

// each returns the elements of a list of descriptors.
func each[T any](list interface {
	Len() int
	Get(int) T
},
) []T {
	out := make([]T, list.Len())
	for i := range out {
		out[i] = list.Get(i)
	}
	return out
}
