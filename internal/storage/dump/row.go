package dump

import (
	"encoding/json"
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/storage/format"
)

// All output of `ottla dump` goes through this file. A printer builds a row for each line, and emit writes it as text
// or as JSON, so the printers need not know the output format. Every JSON line repeats the file's path and the row's
// type, so that it still makes sense after a filter such as grep or jq.

// row is one line of output. Its exported fields are its JSON representation.
type row interface{ text() string }

// emit prints a row: as text indented by depth, or as a JSON object whose "is" key holds the row
// type.
func (d *dumper) emit(depth int, is string, r row) error {
	if d.opts.JSON {
		body, err := json.Marshal(r)
		if err != nil {
			return fmt.Errorf("BUG: cannot encode %s as JSON: %w", is, err)
		}
		head, err := json.Marshal(struct {
			File string `json:"file"`
			Is   string `json:"is"`
		}{d.path, is})
		if err != nil {
			return err
		}
		// Join the two objects into one flat object: {"file":…,"is":…} and {"a":1} become {"file":…,"is":…,"a":1}.
		line := head
		if len(body) > 2 { // the row has at least one field
			line = append(append(head[:len(head)-1], ','), body[1:]...)
		}
		_, err = d.out.Write(append(line, '\n'))
		return err
	}
	_, err := fmt.Fprintf(d.out, "%*s%s\n", 2*depth, "", r.text())
	return err
}

// heading prints the first line for a file: its path, type and size.
func (d *dumper) heading(what string, size int64) error {
	return d.emit(0, "file", headingRow{path: d.path, What: what, Bytes: size})
}

type headingRow struct {
	path  string
	What  string `json:"what"`
	Bytes int64  `json:"bytes"`
}

func (r headingRow) text() string { return fmt.Sprintf("%s: %s, %d bytes", r.path, r.What, r.Bytes) }

// note prints an informational line that does not mark the file as corrupt.
func (d *dumper) note(format string, args ...any) error {
	return d.emit(1, "note", noteRow{fmt.Sprintf(format, args...)})
}

type noteRow struct {
	Note string `json:"note"`
}

func (r noteRow) text() string { return r.Note }

// reportCorruption prints err and marks the file as corrupt if err is a *format.CorruptionError. It then returns nil
// unless the output fails, so that the dump continues. It returns any other error unchanged.
func (d *dumper) reportCorruption(err error) error {
	var corruption *format.CorruptionError
	if err == nil || !errors.As(err, &corruption) {
		return err
	}
	d.corrupt = true
	r := corruptionRow{What: corruption.What, Means: corruption.Means, corruption: corruption}
	// An unknown position or offset is left out of the JSON. The fields are pointers because 0 is a valid value.
	if corruption.Pos >= 0 {
		r.Position = &corruption.Pos
	}
	if corruption.Offset >= 0 {
		o := int64(corruption.Offset)
		r.Offset = &o
	}
	return d.emit(1, "damage", r)
}

type corruptionRow struct {
	Position   *int64 `json:"position,omitempty"`
	Offset     *int64 `json:"offset,omitempty"`
	What       string `json:"what"`
	Means      string `json:"means,omitempty"`
	corruption *format.CorruptionError
}

func (r corruptionRow) text() string { return "DAMAGED: " + r.corruption.Error() }
