package schema

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"

	"ottla.dev/ottla/internal/data/schema/format"
)

// This file serves programs with generated Protobuf messages. They encode a message themselves, and need the schema
// only to register it and to frame the message.

// A File is the text of a schema, with the name under which other schemas import it.
type File struct {
	format.Dependency
	// Imports has the names of the files for which the schema needs a reference.
	Imports []string
}

// PrintProtobuf returns the text of a file and of all its imports except the built-in ones. Each file follows its
// imports, so the given file is the last.
func PrintProtobuf(file protoreflect.FileDescriptor) ([]File, error) {
	return appendProtoFiles(nil, file)
}

func appendProtoFiles(files []File, file protoreflect.FileDescriptor) (_ []File, err error) {
	if slices.ContainsFunc(files, func(f File) bool { return f.Name == file.Path() }) {
		return files, nil
	}
	if file.IsPlaceholder() {
		return nil, fmt.Errorf("the program does not link the generated code of %s; import its package", file.Path())
	}
	var imports []string
	for i := range file.Imports().Len() {
		imported := file.Imports().Get(i)
		if format.IsBuiltinProto(imported.Path()) {
			continue
		}
		imports = append(imports, imported.Path())
		if files, err = appendProtoFiles(files, imported.FileDescriptor); err != nil {
			return nil, err
		}
	}
	descriptor, err := proto.Marshal(protodesc.ToFileDescriptorProto(file))
	if err != nil {
		return nil, err
	}
	parsed, err := format.ParseProtobuf(base64.StdEncoding.EncodeToString(descriptor), Dependencies(files))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file.Path(), err)
	}
	return append(files, File{format.Dependency{Name: file.Path(), Text: parsed.Text(false)}, imports}), nil
}

// Dependencies returns files in the form that NewRegistered takes.
func Dependencies(files []File) (deps []format.Dependency) {
	for _, f := range files {
		deps = append(deps, f.Dependency)
	}
	return deps
}

var errNotProtobuf = errors.New("it is not a Protobuf schema")

// MessageIndexes returns the bytes between the schema ID and a message, which locate the message's type in this schema.
// They are the number of indexes and then the index at each level of nesting, as zigzag varints. The first message of
// the file has the short form 0.
func (r *Registered) MessageIndexes(name protoreflect.FullName) ([]byte, error) {
	p, ok := r.source.(*format.Protobuf)
	if !ok {
		return nil, errNotProtobuf
	}
	messages := appendMessages(p.File().Messages(), nil)
	found := slices.IndexFunc(messages, func(m protoreflect.MessageDescriptor) bool { return m.FullName() == name })
	if found < 0 {
		return nil, fmt.Errorf("it does not define the message %s", name)
	}
	if found == 0 {
		return []byte{0}, nil
	}
	var path []int
	for d := protoreflect.Descriptor(messages[found]); d.Parent() != nil; d = d.Parent() {
		path = append(path, d.Index())
	}
	indexes := binary.AppendVarint(nil, int64(len(path)))
	for _, i := range slices.Backward(path) {
		indexes = binary.AppendVarint(indexes, int64(i))
	}
	return indexes, nil
}

// CutMessage splits the data after a schema ID into the name of the message's type and the encoded message.
func (r *Registered) CutMessage(data []byte) (name protoreflect.FullName, message []byte, err error) {
	p, ok := r.source.(*format.Protobuf)
	if !ok {
		return "", nil, errNotProtobuf
	}
	of, message, err := format.IndexedMessage(p.File(), data)
	if err != nil {
		return "", nil, err
	}
	return of.FullName(), message, nil
}
