// Command gen generates Go code from the schema files of package record (see schema/README.md for
// the notation): one zz_*.go per schema file, and zz_types.go with the table of all metadata
// records.
//
// It runs only at development time. parse.go parses the notation, and the other files emit code.
// The generated code calls the small hand-written codec in package record, which keeps it short.
//
//	gen -o DIR [-suffix _test.go] [-types=false] FILE…
//
// To run the main tests of this package:
//
//	go test ./internal/kafka/record/gen
package main

import (
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"
)

func main() {
	log.SetFlags(0)
	log.SetPrefix("gen: ")
	out := flag.String("o", ".", "output directory")
	suffix := flag.String("suffix", ".go", "suffix of the generated file names")
	types := flag.Bool("types", true, "write the table of metadata records")
	flag.Parse()
	if err := run(*out, *suffix, *types, flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(out, suffix string, types bool, files []string) error {
	var p parser
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		if err := p.parse(strings.TrimSuffix(filepath.Base(name), ".txt"), string(text)); err != nil {
			return err
		}
	}
	emitted := map[string]*emitter{}
	for _, r := range p.records {
		e := emitted[r.file]
		if e == nil {
			e = &emitter{}
			emitted[r.file] = e
		}
		e.record(r)
	}
	if types {
		emitted["types"] = typesTable(p.records)
	}
	for file, e := range emitted {
		code, err := e.source()
		if err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		if err := os.WriteFile(filepath.Join(out, "zz_"+file+suffix), code, 0o644); err != nil {
			return err
		}
	}
	return nil
}
