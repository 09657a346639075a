package schema

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"strings"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/reflect/protoreflect"

	"ottla.dev/ottla/internal/text/textfile"
)

// Protobuf compiles a .proto file. spec is a path ("order.proto"), followed by a message name if
// the file defines several ("order.proto:shop.Order"). Imports are searched in the file's directory
// and then in its parent directories, because import paths are relative to the root of a source
// tree.
func Protobuf(spec string, read ReadFile) (
	toJSON, fromJSON func([]byte) ([]byte, error), fields map[string]textfile.Type, err error,
) {
	file := spec
	name := ""
	if i := strings.LastIndex(spec, ".proto:"); i >= 0 {
		file = spec[:i+len(".proto")]
		name = spec[i+len(".proto:"):]
	}
	dir := filepath.Dir(file)
	main := path.Base(filepath.ToSlash(file))
	compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(&protocompile.SourceResolver{
		Accessor: func(name string) (io.ReadCloser, error) {
			text, err := readText(read, filepath.Join(dir, filepath.FromSlash(name)))
			for up := 1; up <= maxUp && name != main && errors.Is(err, fs.ErrNotExist); up++ {
				above, aerr := readText(read, filepath.Join(dir, strings.Repeat("../", up), filepath.FromSlash(name)))
				if aerr == nil {
					text = above
					err = nil
				}
			}
			if !bytes.Contains(text, []byte("\n")) { // the Protobuf compiler ends a line comment only at LF, so convert CR line endings
				text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
			}
			return io.NopCloser(bytes.NewReader(text)), err
		},
	})}
	compiled, err := compiler.Compile(context.Background(), main)
	if err != nil {
		return nil, nil, nil, fmt.Errorf("%s: %w", file, err)
	}
	of, err := findMessage(compiled[0], name)
	if err != nil {
		return nil, nil, nil, fmt.Errorf("%s: %w", file, err)
	}
	c, err := newProtoCodec(compiled[0], nil)
	if err != nil {
		return nil, nil, nil, fmt.Errorf("%s: %w", file, err)
	}
	m := c.message(of)
	toJSON = func(b []byte) ([]byte, error) {
		body, err := stripHeader(b)
		if err != nil {
			return nil, err
		}
		return c.toJSON(m, body, nativeStyle)
	}
	return toJSON, func(b []byte) ([]byte, error) { return c.fromJSON(nil, m, b) }, protoColumns(of), nil
}

// maxUp is the number of parent directories that are searched for imports.
const maxUp = 8

// findMessage returns the message with the given name, which may be fully or partly qualified, from
// the file or its direct imports. An empty name selects the file's only top-level message.
func findMessage(file protoreflect.FileDescriptor, name string) (protoreflect.MessageDescriptor, error) {
	if all := file.Messages(); name == "" && all.Len() == 1 {
		return all.Get(0), nil
	}
	own := appendMessages(file.Messages(), nil)
	if name == "" && len(own) == 0 {
		return nil, errors.New("the file defines no message")
	}
	if name == "" {
		return nil, fmt.Errorf("the file defines several messages (%s); select one with FILE.proto:MESSAGE", list(own))
	}
	all := own
	for i := range file.Imports().Len() {
		all = appendMessages(file.Imports().Get(i).Messages(), all)
	}
	var found []protoreflect.MessageDescriptor
	for _, m := range all {
		if full := string(m.FullName()); full == name || full == string(file.Package())+"."+name {
			return m, nil
		}
		if strings.HasSuffix(string(m.FullName()), "."+name) {
			found = append(found, m)
		}
	}
	switch len(found) {
	case 0:
		return nil, fmt.Errorf("message %s not found; the file defines %s", name, list(own))
	case 1:
		return found[0], nil
	}
	return nil, fmt.Errorf("ambiguous message name %s; use one of %s", name, list(found))
}

// appendMessages appends the given Protobuf messages and their nested messages to a list, skipping
// map entries.
func appendMessages(
	of protoreflect.MessageDescriptors, to []protoreflect.MessageDescriptor,
) []protoreflect.MessageDescriptor {
	for i := range of.Len() {
		if m := of.Get(i); !m.IsMapEntry() {
			to = appendMessages(m.Messages(), append(to, m))
		}
	}
	return to
}

func list(messages []protoreflect.MessageDescriptor) string {
	var names []string
	for _, m := range messages {
		names = append(names, string(m.FullName()))
	}
	return strings.Join(names, ", ")
}

// stripHeader removes the schema registry header, if there is one. A Protobuf message never starts
// with a zero byte, so that byte identifies the header. The header is followed by the message
// indexes, which locate the message in its file: a count and that many varints, or a single zero
// for the first message.
func stripHeader(b []byte) ([]byte, error) {
	if len(b) == 0 || b[0] != 0 {
		return b, nil
	}
	if len(b) > headerSize {
		rest := b[headerSize:]
		count, n := binary.Varint(rest)
		for rest = rest[max(n, 0):]; n > 0 && count > 0; count-- {
			_, n = binary.Varint(rest)
			rest = rest[max(n, 0):]
		}
		if n > 0 {
			return rest, nil
		}
	}
	return nil, errors.New(
		"invalid Protobuf message: it starts with a zero byte but has no complete schema registry header")
}
