package directory

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/configdef"
	"ottla.dev/ottla/connect/internal/fileformat"
	"ottla.dev/ottla/internal/text/java"
	"ottla.dev/ottla/internal/text/textfile"
)

// The values of cleanup.policy.
const (
	keep       = "NONE"
	remove     = "DELETE"
	move       = "MOVE"
	moveByDate = "MOVEBYDATE"
)

// settings are a parsed config.
type settings struct {
	topic                   string
	input, finished, failed string // directories; the last two may be empty
	pattern                 *regexp.Regexp
	recursive, halt         bool
	ageIsStated             bool // the user has chosen minAge for the writers
	policy                  string
	order                   []string
	minAge, poll            time.Duration
	index, count            int // of the task
	text                    textfile.Options

	open    func(in fileformat.Input) (fileformat.Reader, error)
	headers func(f *file, e fileformat.Entry) []connect.Header
	remedy  map[textfile.Remedy]string
	// restarts is set if Java's connector ignores its own offsets, which have no checksum.
	restarts bool
	// adopts is set if it resumes at them. It also keeps those of finished files, and nothing tells the two apart.
	adopts bool
	// markerSuffix ends the names of markers. It is empty for a connector without them.
	markerSuffix string
}

func invalid(property, format string, a ...any) error {
	return connect.Problem{Property: property, Message: fmt.Sprintf(format, a...)}
}

// commonDef defines the properties of all four classes, with the defaults of SpoolDir or Ottla's.
func commonDef(spool bool) connect.ConfigDef {
	either := func(java, own string) string {
		if spool {
			return java
		}
		return own
	}
	return grouped("Files", []connect.Property{
		{Name: "topic", Required: true, Doc: "The topic to write to."},
		{Name: "input.path", Required: true, Path: true, Doc: "The directory to read."},
		{
			Name:     "input.file.pattern",
			Required: spool,
			Default:  either("", `(?i)[^.].*\.(csv|tsv|jsonl|ndjson|json)(\.gz|\.bz2)?`),
			Check: func(expr string) error {
				_, err := java.Pattern(expr)
				if err != nil && strings.HasPrefix(expr, "*") {
					return errors.New(`it must be a regular expression such as .*\.csv, not a glob`)
				}
				return err
			},
			Doc: "A regular expression that must match the whole name of a file, without its directory.",
		},
		{
			Name:    "input.path.walk.recursively",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Doc:     "Whether subdirectories are read too. Symbolic links to directories are not followed.",
		},
		{
			Name:    "file.minimum.age.ms",
			Type:    connect.PropertyLong,
			Default: either("0", "2000"),
			Check:   connect.AtLeast(0),
			Doc:     "How long a file must have been unchanged before it is read.",
		},
		{
			Name:    "files.sort.attributes",
			Type:    connect.PropertyList,
			Default: "NameAsc",
			Doc:     "The order in which waiting files are read.",
			Values:  []string{"NameAsc", "NameDesc", "LengthAsc", "LengthDesc", "LastModifiedAsc", "LastModifiedDesc"},
		},
		{
			Name:    "empty.poll.wait.ms",
			Type:    connect.PropertyLong,
			Default: "500",
			Check:   connect.AtLeast(1),
			Doc:     "The time between scans of the directory.",
		},
		{
			Name: "cleanup.policy", Default: either(move, keep), Values: []string{keep, remove, move, moveByDate},
			Doc: "What happens to a file once its offset is committed: it is kept, deleted, " +
				"moved to `finished.path`, or moved to a subdirectory of that for its modification date.",
		},
		{Name: "finished.path", Path: true, Doc: "The directory for finished files, with `MOVE` and `MOVEBYDATE`."},
		{
			Name:     "error.path",
			Path:     true,
			Required: spool,
			Doc:      "The directory for files that were skipped in whole or in part.",
		},
		{
			Name: "halt.on.error", Type: connect.PropertyBoolean, Default: "true",
			Doc: "With `false`, an error that `errors.tolerance` does not allow skips the rest of the file instead of failing the task.",
		},
		{
			Name:    "max.line.bytes",
			Type:    connect.PropertyInt,
			Default: "1048576",
			Check:   connect.AtLeast(1),
			Doc:     "The longest line, row or JSON value, as UTF-8.",
		},
		{
			Name:    "task.index",
			Type:    connect.PropertyInt,
			Default: "0",
			Check:   connect.AtLeast(0),
			Doc:     "Set by the connector for each task.",
		},
		{
			Name:    "task.count",
			Type:    connect.PropertyInt,
			Default: "1",
			Check:   connect.AtLeast(1),
			Doc:     "Set by the connector for each task.",
		},
	}...)
}

// commonSettings parses the properties of commonDef. charset is the name of that property.
func commonSettings(c connect.Config, charset string) (*settings, error) {
	s := &settings{
		topic:     c.String("topic"),
		input:     c.String("input.path"),
		failed:    c.String("error.path"),
		recursive: c.Bool("input.path.walk.recursively"),
		halt:      c.Bool("halt.on.error"),
		policy:    c.String("cleanup.policy"),
		order:     c.List("files.sort.attributes"),
		minAge:    c.Millis("file.minimum.age.ms"),
		poll:      c.Millis("empty.poll.wait.ms"),
		index:     int(c.Int("task.index")),
		count:     int(c.Int("task.count")),
		text: textfile.Options{
			Encoding: fileformat.EncodingName(c.String(charset)), MaxRecord: int(c.Int("max.line.bytes")),
		},
		remedy: map[textfile.Remedy]string{textfile.SetEncoding: charset},
	}
	s.ageIsStated = c.IsSet("file.minimum.age.ms")
	if s.policy == move || s.policy == moveByDate {
		if s.finished = c.String("finished.path"); s.finished == "" {
			return nil, invalid("finished.path", "must be set with cleanup.policy=%s", s.policy)
		}
	}
	var err error
	s.pattern, err = java.Pattern(c.String("input.file.pattern"))
	if err != nil || c.String("input.file.pattern") == "" {
		return nil, invalid("input.file.pattern", "must be a regular expression")
	}
	return s, nil
}

// resolve checks the directories, and replaces their names with resolved paths.
func (s *settings) resolve(host connect.Host) error {
	var input os.FileInfo
	for _, d := range []struct {
		property string
		path     *string
	}{{"input.path", &s.input}, {"finished.path", &s.finished}, {"error.path", &s.failed}} {
		if *d.path == "" {
			continue
		}
		dir, err := openDir(host, *d.path)
		if errors.Is(err, os.ErrNotExist) {
			return invalid(d.property, "directory %s does not exist on this worker: create it", *d.path)
		} else if err != nil {
			return invalid(d.property, "%v", err)
		}
		info, err := dir.Stat()
		if err = errors.Join(err, dir.Close()); err != nil {
			return invalid(d.property, "%v", err)
		}
		if input != nil && os.SameFile(input, info) {
			return invalid(d.property, "must not be the same directory as input.path")
		}
		if input != nil || s.policy != keep || s.failed != "" {
			if err := unix.Access(dir.Name(), unix.W_OK); err != nil {
				return invalid(d.property, "directory %s is not writable (%v), so files cannot be moved or deleted",
					*d.path, err)
			}
		}
		*d.path = dir.Name()
		if input == nil {
			input = info
		}
	}
	return nil
}

func ownDef() connect.ConfigDef { return slices.Concat(commonDef(false), fileformat.Def()) }

func ownSettings(c connect.Config) (*settings, error) {
	s, err := commonSettings(c, "file.charset")
	if err != nil {
		return nil, err
	}
	if s.open, err = fileformat.New(c); err != nil {
		return nil, err
	}
	maps.Copy(s.remedy, fileformat.Remedies())
	text := &connect.Schema{Type: connect.TypeString}
	number := &connect.Schema{Type: connect.TypeInt64}
	s.headers = func(f *file, e fileformat.Entry) []connect.Header {
		return []connect.Header{
			{Name: "file.name", Schema: text, Value: f.name}, {Name: "file.offset", Schema: number, Value: e.Number},
		}
	}
	return s, nil
}

func grouped(group string, def ...connect.Property) connect.ConfigDef {
	return configdef.Group(group, def)
}
