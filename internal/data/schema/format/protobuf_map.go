package format

import (
	"fmt"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/ast"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"github.com/bufbuild/protocompile/walk"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

const mapEntryOption = "map_entry"

// withExplicitMaps prepares text that may spell a map as a repeated message with the option map_entry.
// Confluent's Java serializer prints maps that way. The compiler accepts the option only in a descriptor.
func withExplicitMaps(name, text string) (result protocompile.SearchResult, err error) {
	handler := reporter.NewHandler(nil)
	file, err := parser.Parse(name, strings.NewReader(text), handler)
	if err != nil {
		return result, err
	}
	entries := map[ast.Node]bool{}
	err = ast.Walk(file, &ast.SimpleVisitor{DoVisitMessageNode: func(message *ast.MessageNode) error {
		if i := slices.IndexFunc(message.Decls, marksMapEntry); i >= 0 {
			message.Decls = slices.Delete(message.Decls, i, i+1)
			entries[message] = true
		}
		return nil
	}})
	if err != nil || len(entries) == 0 {
		return protocompile.SearchResult{AST: file}, err
	}
	const validate = true
	parsed, err := parser.ResultFromAST(file, validate, handler)
	if err != nil {
		return result, err
	}
	result.Proto = parsed.FileDescriptorProto()
	err = walk.DescriptorProtos(result.Proto, func(fullName protoreflect.FullName, element proto.Message) error {
		message, ok := element.(*descriptorpb.DescriptorProto)
		if !ok || !entries[parsed.MessageNode(message)] {
			return nil
		}
		if !isMapEntry(message) {
			return fmt.Errorf("message %s has the option %s, so it must have only the fields key = 1, of an "+
				"integer, bool or string type, and value = 2", fullName, mapEntryOption)
		}
		message.Options = &descriptorpb.MessageOptions{MapEntry: new(true)}
		return nil
	})
	return result, err
}

// marksMapEntry reports whether a declaration is "option map_entry = true".
func marksMapEntry(declaration ast.MessageElement) bool {
	option, ok := declaration.(*ast.OptionNode)
	if !ok || len(option.Name.Parts) != 1 {
		return false
	}
	return option.Name.Parts[0].Value() == mapEntryOption && option.Val.Value() == ast.Identifier("true")
}

// isMapEntry reports whether a message is one that a map field could have declared.
func isMapEntry(m *descriptorpb.DescriptorProto) bool {
	if len(m.Field) != 2 || len(m.NestedType)+len(m.EnumType)+len(m.OneofDecl)+len(m.Extension) > 0 {
		return false
	}
	for i, name := range []string{"key", "value"} {
		f := m.Field[i]
		singular := f.GetLabel() == descriptorpb.FieldDescriptorProto_LABEL_OPTIONAL
		if f.GetName() != name || int(f.GetNumber()) != i+1 || !singular {
			return false
		}
	}
	key := m.Field[0]
	return key.TypeName == nil && !slices.Contains([]descriptorpb.FieldDescriptorProto_Type{
		descriptorpb.FieldDescriptorProto_TYPE_FLOAT,
		descriptorpb.FieldDescriptorProto_TYPE_DOUBLE,
		descriptorpb.FieldDescriptorProto_TYPE_BYTES,
	}, key.GetType())
}
