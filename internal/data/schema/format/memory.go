package format

import (
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"ottla.dev/ottla/internal/sys/intake"
)

// Memory estimates the bytes that it takes to parse, print and outline a schema, without its dependencies. It
// allocates little, so a server can call it before it accepts the schema.
func Memory(schemaType, text string) int64 {
	if schemaType == TypeProtobuf {
		return protobufMemory(text)
	}
	shape, _ := intake.Scan(text) // if the text is too deep, ParseTree stops before Scan does
	weights := intake.Weights{Bytes: 8, Objects: 1000, Elements: 300, Members: 300}
	if schemaType == TypeJSON {
		// Each subschema, and each error in an invalid one, has its whole path.
		weights = intake.Weights{Bytes: 8, Objects: 2200, Elements: 1000, Members: 800, PathBytes: 8}
	}
	return weights.Memory(shape)
}

// The bytes that the compiler of Protobuf needs for the parts of a file.
const (
	protoByte        = 10
	protoLine        = 24
	protoSlash       = 48 // for the comment that it may start
	protoWord        = 300
	protoDeclaration = 1200
	protoMap         = 1500 // for the message of its entries
	// protoNameCopies is how often a full name is held. It repeats the names of the package and the enclosing messages.
	protoNameCopies = 4

	// A descriptor is compiled, printed and compiled again.
	descriptorMessage = 5000
	descriptorScalar  = 300
	descriptorByte    = 30
	// sourceLocation is for a message in source_code_info, which is decoded and then dropped.
	sourceLocation = 200
)

func protobufMemory(text string) int64 {
	if raw, serialized := decodeDescriptor(text); serialized {
		file := new(descriptorpb.FileDescriptorProto).ProtoReflect().Descriptor()
		return descriptorByte*int64(len(raw)) + descriptorMemory(raw, file, 0, 0)
	}
	memory := int64(protoByte*len(text) + protoLine*strings.Count(text, "\n") + protoSlash*strings.Count(text, "/"))
	return memory + tokenMemory(text) + optionListMemory(text)
}

func tokenMemory(text string) (memory int64) {
	var outer []int64    // the scopes around the open braces
	var scope, run int64 // the lengths of the current scope's full name, and of the current statement
	isPackage := false
	lexer := protoLexer{text}
	for token := lexer.next(); token != "" && len(outer) <= MaxDepth; token = lexer.next() {
		memory += protoWord
		isPackage = isPackage || (run == 0 && token == "package")
		run += int64(len(token))
		switch token {
		case "<":
			memory += protoMap + 2*protoNameCopies*scope
			continue
		case "{":
			outer = append(outer, scope)
			scope += run
		case "}":
			if last := len(outer) - 1; last >= 0 {
				scope = outer[last]
				outer = outer[:last]
			}
			run = 0
			continue
		case ";":
			if isPackage {
				scope += run
			}
		default:
			continue
		}
		memory += protoDeclaration + protoNameCopies*scope
		run = 0
		isPackage = false
	}
	return memory
}

// optionListMemory is for the copies of an option's name that expandOptionLists makes, one for each element.
func optionListMemory(text string) (memory int64) {
	var name, repeated int64 // the memory of the text since a name can have started, and of the list's name
	depth := 0               // of brackets in a list
	previous := ""
	lexer := protoLexer{text}
	for {
		before := len(lexer.rest)
		token := lexer.next()
		switch {
		case token == "":
			return memory
		case depth == 0 && token == "[" && previous == "=":
			repeated = name
			depth = 1
		case depth == 0 && (token == "option" || token == "[" || token == ","):
			name = 0
		case depth == 0:
			name += protoWord + protoByte*int64(before-len(lexer.rest))
		case token == "[" || token == "{":
			depth++
		case token == "]" || token == "}":
			depth--
		case token == "," && depth == 1:
			memory += protoDeclaration + repeated
		}
		previous = token
	}
}

// descriptorMemory walks a serialized message of descriptor.proto, whose enclosing names have the length scope.
func descriptorMemory(raw []byte, message protoreflect.MessageDescriptor, scope int64, depth int) (memory int64) {
	if depth > MaxDepth { // decoding fails here
		return 0
	}
	isSourceInfo := strings.Contains(string(message.FullName()), ".SourceCodeInfo")
	memory = descriptorMessage + protoNameCopies*scope
	if isSourceInfo {
		memory = sourceLocation
	}
	// The name may follow the declarations in its scope.
	eachWireField(raw, message, func(field protoreflect.FieldDescriptor, value []byte) {
		if field != nil && (field.Name() == "name" || field.Name() == "package") {
			scope += int64(len(value))
		}
	})
	eachWireField(raw, message, func(field protoreflect.FieldDescriptor, value []byte) {
		switch {
		case field != nil && field.Message() != nil:
			memory += descriptorMemory(value, field.Message(), scope, depth+1)
		case !isSourceInfo:
			memory += descriptorScalar
		}
	})
	return memory
}

// eachWireField visits the fields of a message up to the first invalid one. field is nil if it is unknown, and value
// is nil unless it has a length.
func eachWireField(
	raw []byte, message protoreflect.MessageDescriptor, visit func(field protoreflect.FieldDescriptor, value []byte),
) {
	for len(raw) > 0 {
		number, kind, size := protowire.ConsumeField(raw)
		if size < 0 {
			return
		}
		var value []byte
		if kind == protowire.BytesType {
			_, _, tagSize := protowire.ConsumeTag(raw)
			value, _ = protowire.ConsumeBytes(raw[tagSize:])
		}
		visit(message.Fields().ByNumber(number), value)
		raw = raw[size:]
	}
}
