// Package directory has the sources that read the files which appear in a directory: Ottla's own,
// for CSV, JSON and lines in whatever form they were saved, and three that accept the configs of
// the SpoolDir connectors and produce their records.
//
// All four share one task. It scans the directory (scan.go), reads each file (file.go) through a
// reader of package fileformat, commits, and only then moves or deletes the file (move.go). An offset counts
// the entries of a file and holds their checksum, so that a repaired or extended file continues
// where it stopped, and another file of the same name starts from its beginning. The SpoolDir
// sources claim each file first (marker.go). A file that is still being written waits (writer.go). A task
// uses one goroutine.
package directory

import (
	"context"
	_ "embed" // for the manuals
	"encoding/json"
	"errors"
	"strconv"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/fileformat"
)

var (
	//go:embed doc.md
	ownDoc string
	//go:embed spool_csv.md
	spoolCSVDoc string
	//go:embed spool_json.md
	spoolJSONDoc string
	//go:embed spool_lines.md
	spoolLinesDoc string
	//go:embed spool.md
	spoolDoc string
)

// Plugins returns the directory source and the SpoolDir sources.
func Plugins() connect.Plugins {
	const spool = "com.github.jcustenborder.kafka.connect.spooldir."
	spoolCSV := connector(spool+"SpoolDirCsvSourceConnector", "SpoolDir CSV source", spoolCSVDoc+"\n"+spoolDoc,
		spoolCSVDef(), spoolCSVSettings)
	spoolCSV.EarlierDefaults = append(spoolCSV.EarlierDefaults, earlierEscape())
	return connect.Plugins{Connectors: []connect.Connector{
		connector("ottla.connect.directory.DirectorySourceConnector",
			"Directory source", ownDoc, ownDef(), ownSettings),
		spoolCSV,
		connector(
			spool+"SpoolDirSchemaLessJsonSourceConnector",
			"SpoolDir JSON source",
			spoolJSONDoc+"\n"+spoolDoc,
			spoolTextDef(),
			spoolText(fileformat.NewJSONTexts, 0),
		),
		connector(
			spool+"SpoolDirLineDelimitedSourceConnector",
			"SpoolDir line source",
			spoolLinesDoc+"\n"+spoolDoc,
			spoolTextDef(),
			spoolText(fileformat.NewLines, 1),
		),
	}}
}

// connector completes a class. The error of parse is a connect.Problem.
func connector(
	class, title, doc string, def connect.ConfigDef, parse func(connect.Config) (*settings, error),
) connect.Connector {
	prepare := func(env connect.Env) (*settings, error) {
		s, err := parse(env.Config)
		if err != nil {
			return nil, err
		}
		return s, s.resolve(env.Host)
	}
	return connect.Connector{
		Class: class, Title: title, Doc: doc, Config: def,
		Source: func(ctx context.Context, env connect.Env, task connect.SourceTask) error {
			s, err := prepare(env)
			if err != nil {
				return err
			}
			return (&source{settings: s, env: env, task: task, known: map[string]*known{}}).run(ctx)
		},
		Validate: func(_ context.Context, env connect.Env) []connect.Problem {
			_, err := prepare(env)
			if problem, ok := errors.AsType[connect.Problem](err); ok {
				return []connect.Problem{problem}
			}
			return nil
		},
		Tasks: func(_ context.Context, _ connect.Env, n int) (tasks []map[string]string, _ error) {
			for i := range n {
				tasks = append(tasks, map[string]string{"task.index": strconv.Itoa(i), "task.count": strconv.Itoa(n)})
			}
			return tasks, nil
		},
		ExactlyOnce: func(connect.Config) bool { return true },
		CheckOffset: checkOffset,

		// Any cell can be empty, and Protobuf has null only in an optional field.
		PluginDefaults:      map[string]string{"optional.for.nullables": "true"},
		PrefersTransactions: true,
		EarlierDefaults:     fileformat.EarlierDefaults(),
	}
}

func checkOffset(_ connect.Config, partition, offsetJSON []byte) error {
	var p struct{ FileName string }
	if err := json.Unmarshal(partition, &p); err != nil || p.FileName == "" {
		return errors.New(`invalid partition: it must have the string "fileName"`)
	}
	o := offset{Offset: -1}
	if err := json.Unmarshal(offsetJSON, &o); err != nil || o.Offset < 0 {
		return errors.New(`invalid offset: it must have the integer "offset", which must not be negative`)
	}
	return nil
}
