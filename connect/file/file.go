// Package file has Kafka's FileStream connectors: a source that follows a text file, and a sink
// that appends to one.
//
// The source's offset is a byte position with a checksum of the file's first bytes, by which it
// notices rotation and truncation (rotation.go). The sink syncs the file before each Put returns, and
// recognizes repeated records by a journal (journal.go). Both open files through the worker's Host, and
// each task has its own state, which one goroutine uses.
package file

import (
	_ "embed" // for the manuals
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/loss"
)

var (
	//go:embed source.md
	sourceDoc string
	//go:embed sink.md
	sinkDoc string
)

const structuresProperty = "ottla.structures"

// Plugins returns the FileStream source and sink.
func Plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{{
		Class: "org.apache.kafka.connect.file.FileStreamSourceConnector",
		Title: "FileStream source",
		Doc:   sourceDoc,
		Config: connect.ConfigDef{
			{
				Name: "file",
				Path: true,
				Doc:  "The file to read. Without it, the worker's standard input is read, if the worker allows the path `/dev/stdin`.",
			},
			{Name: "topic", Required: true, Doc: "The topic to write to."},
			{
				Name:    "max.line.bytes",
				Type:    connect.PropertyInt,
				Default: "1048576",
				Check:   connect.AtLeast(1),
				Doc: "The longest line. A longer one fails the task, or is skipped with `errors.tolerance=all`. " +
					"Kafka's connector has no limit.",
			},
			{
				Name:    loss.AcceptProperty,
				Type:    connect.PropertyInt,
				Default: "0",
				Check:   connect.AtLeast(0),
				Doc:     "A new number ends the warning about lines that may be lost. Specific to Ottla.",
			},
			{
				Name:    "batch.size",
				Type:    connect.PropertyInt,
				Default: "2000",
				Ignored: true,
				Doc:     "Lines are passed on as they are read.",
			},
		},
		Source:      runSource,
		ExactlyOnce: func(cfg connect.Config) bool { return cfg.String("file") != "" },
		CheckOffset: checkOffset,

		PrefersTransactions: true,
	}, {
		Class: "org.apache.kafka.connect.file.FileStreamSinkConnector",
		Title: "FileStream sink",
		Doc:   sinkDoc,
		Config: connect.ConfigDef{
			{
				Name: "file",
				Path: true,
				Doc: "The file to append to. Without it, lines go to the worker's standard output, " +
					"if the worker allows the path `/dev/stdout`.",
			},
			{
				Name:    structuresProperty,
				Default: "json",
				Values:  []string{"json", "java"},
				Doc: "Whether a struct, map or array is written as JSON, or as by Kafka's connector: `Struct{id=1}`. " +
					"With `java`, JSON in a string keeps its stand-ins.",
			},
		},
		EarlierDefaults: []connect.EarlierDefault{{
			Version: 1, Property: structuresProperty, Value: "java", Applies: mayGetStructures,
			Risk: "a structure is written as Java's text, which cannot be parsed, and JSON lacks values such as NaN",
		}},
		Sink:           openSink,
		PluginDefaults: connect.KeepNulls(),
		Validate:       validateSink,
	}}}
}

// mayGetStructures is false for a sink whose values are certain to be bytes. A string may be JSON with stand-ins.
func mayGetStructures(cfg connect.Config) bool {
	return !strings.Contains(cfg.Original()["value.converter"], "ByteArray") || cfg.Original()["transforms"] != ""
}

func checkOffset(cfg connect.Config, partition, offsetJSON []byte) error {
	if cfg.String("file") == "" {
		return errors.New("standard input has no offsets; set the property file")
	}
	if len(offsetJSON) == 0 || string(offsetJSON) == "null" {
		return nil
	}
	var p struct{ Filename string }
	if err := json.Unmarshal(partition, &p); err != nil || p.Filename == "" {
		return errors.New(`invalid partition: it must have the string "filename"`)
	}
	o := mark{Position: -1}
	if err := json.Unmarshal(offsetJSON, &o); err != nil || o.Position < 0 {
		return errors.New(`invalid offset: it must have the integer "position", which must not be negative`)
	}
	return nil
}

// open opens a file that the worker allows. It does not block on a named pipe.
func open(host connect.Host, name string, flags int) (*os.File, os.FileInfo, error) {
	f, err := connect.OpenFile(host, name, flags|syscall.O_NONBLOCK, 0o666) // the umask applies, as in Kafka
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err == nil && info.IsDir() {
		err = fmt.Errorf("%s is a directory; the property file must name a file", name)
	}
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return f, info, nil
}

// replaced reports whether name now refers to another file than the open one, and whether it exists.
func replaced(host connect.Host, name string, opened os.FileInfo) (other, exists bool, err error) {
	path, err := host.Path(name)
	if err != nil {
		return false, false, err
	}
	info, err := os.Lstat(path)
	if errors.Is(err, os.ErrNotExist) {
		return true, false, nil
	}
	return err == nil && !os.SameFile(info, opened), err == nil, err
}
