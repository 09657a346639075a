package erasecmd

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/sql/filter"
	"ottla.dev/ottla/internal/text/finding"
)

const long = `Erases the records that match --key, --where or both, in the named topics or in those that match
--pattern. It cannot be undone. All other records keep their offsets.

Without --execute, only the plan is printed: the records of each topic, and the views, tables and
sinks that derive from them. --export writes the same records to a file instead, and also works
with Apache Kafka.

In a topic that is compacted or read as a table, the earlier records of a matching record's key are
erased too. If that includes the key's current value, a tombstone is written. The dead-letter topics
of the topics are searched too.

--key-as and --value-as take the formats of 'ottla consume'.

Once the command has succeeded, no consumer gets the records. Their bytes leave disks, tiered
storage and backups in the background, and the receipt lists each place as done or pending.
With --receipt or --wait, the exit code is 3 unless all places are done.`

const examples = `  ottla erase orders payments --key 42
  ottla erase --pattern 'shop\..*' --where 'value.customer_id=42' --export customer-42.jsonl
  ottla erase --pattern 'shop\..*' --where 'value.customer_id=42' --execute --wait
  ottla erase --list
  ottla erase --receipt 20270109T134000Z-3fa9c2d1`

// flags are the arguments and flags of the command.
type flags struct {
	command.Output
	topics                        []string
	pattern                       string
	keys                          []string
	where                         string
	asTable, asEvents, skipTopics []string
	keyAs, valueAs                string
	registry                      string
	connectURL                    string
	export                        string
	receipt                       string

	list, execute, yes, wait, skipUnchecked bool
}

// A run is one run of the command.
type run struct {
	*flags
	h        command.Host
	cluster  *command.Cluster
	admin    *admin.Client
	worker   *rest.Client // reads Iceberg tables; it sends nothing unless there may be some
	progress *output.Progress

	names    *regexp.Regexp // nil without --pattern
	criteria criteria
}

// New returns `ottla erase`.
func New(h command.Host) *cobra.Command {
	var f flags
	c := new(command.Cluster)
	cmd := &cobra.Command{
		Use:               "erase [TOPIC…]",
		Short:             "Erase or export the records that match a key or a filter",
		Long:              long,
		Example:           examples,
		ValidArgsFunction: c.CompleteTopics(0),
		Args:              command.Arguments(0, -1),
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		f.topics = slices.Compact(slices.Sorted(slices.Values(args)))
		if err := f.check(cmd); err != nil {
			return err
		}
		r := &run{flags: &f, h: h, cluster: c, progress: output.NewProgress(h.Err)}
		r.worker = rest.WorkerPeer("--connect-url").Client(c.Endpoint(f.connectURL, serviceaddr.ConnectURLEnv))
		if err := r.parse(cmd.Context()); err != nil {
			return err
		}
		defer r.progress.Clear()
		return c.WithAdmin(cmd.Context(), r.dispatch)
	}
	c.AddFlags(cmd)
	f.add(cmd)
	return cmd
}

func (f *flags) add(cmd *cobra.Command) {
	set := cmd.Flags()
	set.StringVar(&f.pattern, "pattern", "", "search the topics whose whole name matches this regular `expression`")
	set.StringArrayVar(&f.keys, "key", nil, "select the records with this `key`, in any format; repeat it for several")
	set.StringVar(&f.where, "where", "", "select the records that match this `filter`, as in 'ottla consume'")
	set.StringVar(&f.keyAs, "key-as", "", "`format` of the keys, such as text, int or hex (default: detected)")
	set.StringVar(&f.valueAs, "value-as", "", "`format` of the values, such as json or avro:FILE (default: detected)")
	set.StringSliceVar(&f.asTable, "as-table", nil, "also erase the earlier records of matching keys in these `topics`")
	set.StringSliceVar(&f.asEvents, "as-events", nil, "erase only the matching records in these `topics`")
	set.StringSliceVar(&f.skipTopics, "skip-topic", nil, "leave out these `topics`, such as a dead-letter topic")
	set.StringVar(&f.registry, "registry", "",
		"`URL` of the schema registry (default: the profile's or the cluster's; environment: "+
			serviceaddr.RegistryURLEnv+")")
	set.StringVar(&f.connectURL, "connect-url", "",
		"`URL` of a Connect worker (default: the profile's or the cluster's; environment: "+serviceaddr.ConnectURLEnv+
			")")
	set.BoolVar(&f.skipUnchecked, "skip-unchecked", false,
		"leave the records that cannot be checked, and accept a field that no record has")
	set.StringVar(&f.export, "export", "", "write the records to this new `file` as JSON lines, and erase nothing")
	set.BoolVar(&f.list, "list", false, "list the erasures")
	set.StringVar(&f.receipt, "receipt", "",
		"print the receipt of the erasure with this `ID`; with --execute, also erase its expired tombstones")
	set.BoolVar(&f.wait, "wait", false, "wait until the receipt is complete")
	command.ExecuteFlag(cmd, &f.execute)
	command.YesFlag(cmd, &f.yes)
	f.AddFlag(cmd)
	for name := range strings.FieldsSeq("pattern where key-as value-as export receipt") {
		flag := set.Lookup(name)
		flag.Value = &singleValue{Value: flag.Value}
	}
}

// A singleValue counts its values, because a second one would silently replace the first and so select other records.
type singleValue struct {
	pflag.Value
	count int
}

func (v *singleValue) Set(text string) error {
	v.count++
	return v.Value.Set(text)
}

// checkValues rejects an empty or repeated flag. An unset variable in a script must not drop a condition, or turn an
// export into an erasure.
func (f *flags) checkValues(cmd *cobra.Command) (err error) {
	isBlank := func(text string) bool { return strings.TrimSpace(text) == "" }
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		switch v, isSingle := flag.Value.(*singleValue); {
		case isSingle && v.count > 1 && flag.Name == "where":
			err = command.UsageErrorf("--where can be given only once; join the filters with AND or OR")
		case isSingle && v.count > 1:
			err = command.UsageErrorf("--%s can be given only once", flag.Name)
		case isSingle && isBlank(v.String()), flag.Name == "key" && slices.ContainsFunc(f.keys, isBlank):
			err = command.UsageErrorf("--%s needs a value", flag.Name)
		}
	})
	return err
}

// check rejects flags that contradict each other.
func (f *flags) check(cmd *cobra.Command) error {
	if err := f.checkValues(cmd); err != nil {
		return err
	}
	const ofSearch = "pattern key where key-as value-as skip-unchecked export as-table as-events skip-topic"
	for _, mode := range []struct{ flag, excludes string }{
		{flag: "list", excludes: ofSearch + " receipt execute wait"},
		{flag: "receipt", excludes: ofSearch},
		{flag: "export", excludes: "execute wait"},
	} {
		for name := range strings.FieldsSeq(mode.excludes) {
			if cmd.Flags().Changed(mode.flag) && cmd.Flags().Changed(name) {
				return command.UsageErrorf("--%s cannot be combined with --%s", mode.flag, name)
			}
		}
	}
	switch {
	case f.list:
		return nil
	case f.receipt != "":
		return f.checkReceipt()
	case (len(f.topics) == 0) == (f.pattern == ""):
		return command.UsageErrorf("name the topics, or use --pattern, but not both")
	case len(f.keys) == 0 && f.where == "":
		return command.UsageErrorf("select the records with --key or --where")
	case f.wait && !f.execute:
		return command.UsageErrorf("--wait needs --execute or --receipt")
	}
	return nil
}

func (f *flags) checkReceipt() error {
	if len(f.topics) > 0 {
		return command.UsageErrorf("unexpected argument %q; --receipt takes no topics", f.topics[0])
	}
	if _, valid := erasure.ID(f.receipt).Time(); !valid {
		return command.UsageErrorf("%q is not the ID of an erasure; %s shows them",
			f.receipt, finding.Ottla("erase --list"))
	}
	return nil
}

// parse sets the pattern and the criteria.
func (r *run) parse(ctx context.Context) error {
	if r.pattern != "" {
		// The pattern is checked alone, because "a)|(b" would be valid between the anchors, and would escape them.
		if _, err := regexp.Compile(r.pattern); err != nil {
			return command.UsageErrorf("--pattern: %w", err)
		}
		r.names = regexp.MustCompile("^(?:" + r.pattern + ")$")
	}
	r.criteria = criteria{
		where:    r.where,
		now:      time.Now(),
		registry: rest.LazyRegistry(ctx, r.cluster.Endpoint(r.registry, serviceaddr.RegistryURLEnv)),
	}
	for _, key := range r.keys {
		r.criteria.keys = append(r.criteria.keys, parseKey(key))
	}
	var err error
	if r.criteria.formats.Key, r.criteria.keySchema, err = r.parseFormat(r.keyAs, decode.KeyPart); err != nil {
		return err
	}
	if r.criteria.formats.Value, r.criteria.valueSchema, err = r.parseFormat(r.valueAs, decode.ValuePart); err != nil {
		return err
	}
	parsed, err := filter.Parse(r.where, r.criteria.now)
	if err != nil {
		return command.UsageErrorf("--where: %w", err)
	}
	if parsed != nil {
		r.criteria.understood = parsed.String()
	}
	if parsed != nil && output.IsTerminal(r.h.Err) {
		fmt.Fprintf(r.h.Err, "ottla: filter: %s\n", output.Escape(parsed.String()))
	}
	return nil
}

func (r *run) dispatch(ctx context.Context, a *admin.Client) error {
	r.admin = a
	switch {
	case r.list:
		return r.printList(ctx)
	case r.receipt != "":
		return r.printReceipt(ctx, erasure.ID(r.receipt))
	case r.export != "":
		return r.exportRecords(ctx)
	}
	return r.erase(ctx)
}

// report prints findings on standard error.
func (r *run) report(all []finding.Finding) {
	r.progress.Clear()
	for _, found := range all {
		if found.Level == finding.Note {
			fmt.Fprintln(r.h.Err, output.Escape(found.String()))
		} else {
			r.h.WarnOf("", []finding.Finding{found})
		}
	}
}

// findings collects what the user should know about a plan.
type findings []finding.Finding

func (f *findings) add(level finding.Level, format string, a ...any) {
	*f = append(*f, finding.Finding{Level: level, What: fmt.Sprintf(format, a...)})
}
