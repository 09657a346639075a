package schema

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"ottla.dev/ottla/internal/text/textfile"
)

// protoTypes resolves Protobuf extensions and the message types inside google.protobuf.Any. It
// searches the user's file and all its imports first, and then the well-known types.
type protoTypes struct {
	*dynamicpb.Types
	// extensions has the extensions of each message, in the order of their names.
	extensions map[protoreflect.FullName][]protoreflect.FieldDescriptor
}

func typesOf(root protoreflect.FileDescriptor) (protoTypes, error) {
	files := new(protoregistry.Files)
	t := protoTypes{extensions: map[protoreflect.FullName][]protoreflect.FieldDescriptor{}}
	for todo := []protoreflect.FileDescriptor{root}; len(todo) > 0; todo = todo[1:] {
		file := todo[0]
		if _, err := files.FindFileByPath(file.Path()); err == nil {
			continue
		}
		if err := files.RegisterFile(file); err != nil {
			return protoTypes{}, err
		}
		t.addExtensions(file.Extensions())
		for _, m := range appendMessages(file.Messages(), nil) {
			t.addExtensions(m.Extensions())
		}
		for i := range file.Imports().Len() {
			todo = append(todo, file.Imports().Get(i).FileDescriptor)
		}
	}
	for _, extensions := range t.extensions {
		slices.SortFunc(extensions, func(a, b protoreflect.FieldDescriptor) int {
			return cmp.Compare(a.FullName(), b.FullName())
		})
	}
	t.Types = dynamicpb.NewTypes(files)
	return t, nil
}

func (t protoTypes) addExtensions(extensions protoreflect.ExtensionDescriptors) {
	for i := range extensions.Len() {
		extended := extensions.Get(i).ContainingMessage().FullName()
		t.extensions[extended] = append(t.extensions[extended], extensions.Get(i))
	}
}

func (t protoTypes) FindMessageByURL(url string) (protoreflect.MessageType, error) {
	m, err := t.Types.FindMessageByURL(url)
	if errors.Is(err, protoregistry.NotFound) {
		if m, err = protoregistry.GlobalTypes.FindMessageByURL(url); err != nil {
			return nil, fmt.Errorf("%w: the .proto file must define or import this message", err)
		}
	}
	return m, err
}

// protoColumns returns the column type of each field, by its name and its JSON name.
func protoColumns(m protoreflect.MessageDescriptor) map[string]textfile.Type {
	types := make(map[string]textfile.Type)
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		kind := f.Kind()
		if of := f.Message(); of != nil && of.ParentFile().Path() == "google/protobuf/wrappers.proto" {
			kind = of.Fields().Get(0).Kind()
		} else if of != nil && of.FullName() == "google.protobuf.Value" {
			continue // Value accepts any type, so the column type is inferred
		}
		t := textfile.Number // includes enums and timestamps: an empty cell is null, and a name is passed through as text
		switch kind {
		case protoreflect.StringKind, protoreflect.BytesKind:
			t = textfile.Text
		case protoreflect.BoolKind:
			t = textfile.Boolean
		default:
		}
		types[string(f.Name())] = t
		types[f.JSONName()] = t
	}
	return types
}
