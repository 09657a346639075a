package matrix_test

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// A new default must not stop or change a connector that exists at an upgrade. So one node runs firstRelease, the
// latest release, this version, and then the latest release again. In each round its connectors get the same input,
// with other IDs. The first round shows that its release handles the input, and its output is what the other rounds
// must add.

// firstRelease creates the connectors. Later releases refuse several of them as new connectors, but must go on running
// them with their stored defaults.
const firstRelease = "1.1.0"

// An upgradeCase is a connector, or the connectors of a command.
type upgradeCase struct {
	name    string
	config  settings
	command []string // in place of config
	// input writes the round's input, of which the last record has the text lastRow. A sink has none.
	input func(round) error
	// isOffline is set if input runs while the node is stopped.
	isOffline bool
	// output returns the records, rows or objects of all rounds so far.
	output func() ([]string, error)
	// hasSnapshot is set if the source starts by reading a row with the text firstRow.
	hasSnapshot bool
	// isEndless is set if the connector writes without an input, so that the number of its records says nothing.
	isEndless bool

	seen, want []string
}

// A round is the time between two starts of the node.
type round int

const (
	beforeUpgrade round = iota
	onLatestRelease
	afterUpgrade
	afterRollback
)

const (
	firstRow = "the-first-row" // is in each table before the first round
	lastRow  = "the-last-row"  // is in the last record of each input
)

// fill replaces each # with the digits with which the round's IDs start.
func (r round) fill(text string) string {
	return strings.ReplaceAll(text, "#", fmt.Sprint(98760+int(r)))
}

// volatile matches the parts of an output that differ between rounds: IDs, positions, times, and the offsets in names.
var volatile = regexp.MustCompile(`9876\d|"source": ?\{[^{}]*\}|"ts_.s": ?\d+|\+\d{10}\b|"\$oid":"\w+"`)

// corrections are the wrong values of firstRelease, each with the right value that later versions may write instead.
// No topic, key, name or format may be among them.
var corrections = strings.NewReplacer(
	"1.1234567890123457", longNumber,
	`"ratio":0.1}`, `"ratio":0.10000000000000001}`,
	`ratio=0.1}`, `ratio=0.10000000000000001}`,
	`"price":null,"secret":"s","span":"730:30:00"`, `"price":"NaN","secret":"s","span":"1 mon"`,
	`"price":null,"secret":"s","span":2629800000000,"tags":["a"]}`,
	`"price":"NaN","secret":"s","span":2629800000000,"tags":["a"]}`,
	`{"_id":#2}`, "", // a document that the source has deleted
)

func TestUpgradeKeepsConnectorsRunning(t *testing.T) {
	testbed.Require(t)
	release := testbed.OttlaAt(t, testbed.LatestRelease())
	current := testbed.Ottla(t)
	b := newBed(t)
	b.startServers()
	sources := slices.Concat(b.databaseCases(), b.fileCases(), b.clusterCases())
	sinks := b.sinkCases()
	for i, exe := range []string{testbed.OttlaAt(t, firstRelease), release, current, release} {
		r := round(i)
		b.writeInputs(sources, r, true)
		node := b.serve(exe)
		if r == beforeUpgrade {
			for _, topic := range []string{keyedTopic, envelopeTopic, avroTopic} {
				b.must(b.createTopic(topic, "delete"))
			}
			b.createCases(sources)
		}
		b.writeInputs(sources, r, false)
		b.checkOutputs(sources, r)
		if r == beforeUpgrade { // a sink would be slow to find a topic that is created later
			b.createCases(sinks)
			b.checkEveryClassRuns()
		} else {
			b.worker.Do("PUT", "/connectors/"+repeatingSink+"/resume", nil, nil)
		}
		b.checkOutputs(sinks, r)
		for name := range b.connectors() { // also those of the commands
			if err := b.rejection(name); err != nil {
				b.Errorf("round %d, %s has stopped: %.500v", r, name, err)
			}
		}
		if r == afterUpgrade {
			b.checkKeptDefaults()
		}
		// The next round finds this sink stopped, and all its objects in place.
		b.worker.Do("PUT", "/connectors/"+repeatingSink+"/stop", nil, nil)
		wait.For(t, "the reset of the offsets", func() error {
			return b.worker.Try("DELETE", "/connectors/"+repeatingSink+"/offsets", nil, nil)
		})
		testbed.Stop(t, node)
	}
}

func (b *bed) must(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *bed) createCases(cases []*upgradeCase) {
	for _, c := range cases {
		var err error
		if c.command == nil {
			err = b.startConnector(c.name, c.config)
		} else {
			_, err = b.ottla("", c.command...)
		}
		if err != nil {
			b.Errorf("%s: %v", c.name, err)
		}
	}
	// The snapshots must end before the input starts, or its records would differ from those of the later rounds.
	for _, c := range cases {
		if !c.hasSnapshot {
			continue
		}
		b.must(b.await(func() (err error) {
			if c.seen, err = c.output(); len(c.seen) == 0 {
				return errors.Join(fmt.Errorf("%s has not read the first row", c.name), err, b.rejection(c.name))
			}
			return nil
		}))
	}
}

func (b *bed) writeInputs(cases []*upgradeCase, r round, isOffline bool) {
	for _, c := range cases {
		if c.input == nil || c.isEndless || c.isOffline != isOffline {
			continue
		}
		if err := c.input(r); err != nil {
			b.Errorf("round %d, the input of %s: %v", r, c.name, err)
		}
	}
}

// A listedConnector is an entry in the worker's list of connectors.
type listedConnector struct {
	Info   struct{ Config settings }
	Status connectstatus.Status
}

func (b *bed) connectors() (all map[string]listedConnector) {
	b.worker.Do("GET", "/connectors?expand=info&expand=status", nil, &all)
	return all
}

func (b *bed) checkEveryClassRuns() {
	var plugins []struct{ Class string }
	b.worker.Do("GET", "/connector-plugins", nil, &plugins)
	runs := map[string]bool{}
	for _, c := range b.connectors() {
		runs[c.Info.Config["connector.class"]] = true
	}
	for _, p := range plugins {
		if !runs[p.Class] {
			b.Errorf("the release has the connector %s, which needs an upgradeCase", p.Class)
		}
	}
}

func (b *bed) checkOutputs(cases []*upgradeCase, r round) {
	var group sync.WaitGroup
	for _, c := range cases {
		group.Go(func() {
			if err := b.checkOutput(c, r); err != nil {
				b.Errorf("round %d, %s: %.1500v", r, c.name, err)
			}
		})
	}
	group.Wait()
}

func (b *bed) checkOutput(c *upgradeCase, r round) error {
	if c.isEndless { // the previous round went on writing after its check
		c.seen, _ = c.output() // the topic may not exist yet
	}
	var all, added []string
	err := b.await(func() (err error) {
		if err := b.rejection(c.name); err != nil {
			return wait.Stop(err)
		}
		if c.isEndless && c.input != nil { // a checkpoint needs an offset that the mirror can translate
			if err := c.input(r); err != nil {
				return err
			}
		}
		all, err = c.output()
		added = without(all, c.seen)
		isLast := func(item string) bool { return c.isEndless || strings.Contains(item, lastRow) }
		if err == nil && !slices.ContainsFunc(added, isLast) {
			err = fmt.Errorf("the last row is not among the %d new ones", len(added))
		}
		return err
	})
	if err != nil {
		return err
	}
	c.seen = all
	added = slices.DeleteFunc(added, func(item string) bool { return strings.Contains(item, firstRow) })
	for i, item := range added {
		added[i] = volatile.ReplaceAllString(item, "#")
	}
	if c.isEndless {
		added = slices.Compact(added)
	}
	if r == beforeUpgrade {
		c.want = added
	}
	return compareOutputs(corrected(added), corrected(c.want))
}

func corrected(items []string) (result []string) {
	for _, item := range items {
		if item = corrections.Replace(item); item != "" {
			result = append(result, item)
		}
	}
	return result
}

// without removes one equal item for each of the others.
func without(items, others []string) []string {
	items = slices.Clone(items)
	for _, other := range others {
		if i := slices.Index(items, other); i >= 0 {
			items = slices.Delete(items, i, i+1)
		}
	}
	return items
}

// compareOutputs quotes the first difference, without the long start that both items share.
func compareOutputs(got, want []string) error {
	extra := without(got, want)
	missing := without(want, got)
	if len(extra)+len(missing) == 0 {
		return nil
	}
	summary := fmt.Sprintf("%d items are new and %d are missing", len(extra), len(missing))
	a := append(extra, "")[0]
	b := append(missing, "")[0]
	shared := 0
	for shared < min(len(a), len(b)) && a[shared] == b[shared] {
		shared++
	}
	const context = 40
	from := max(shared-context, 0)
	return fmt.Errorf("%s:\n   got %.300s\n  want %.300s", summary, a[from:], b[from:])
}

// checkKeptDefaults expects doctor to name each property that the upgrade has added.
func (b *bed) checkKeptDefaults() {
	report, _ := b.ottla("", "doctor", "--output", "json") // findings make the command fail
	count := 0
	for name, c := range b.connectors() {
		for _, kept := range c.Status.Connector.Details.EarlierDefaults {
			count++
			setting, _, _ := strings.Cut(kept, ", so ")
			property, value, _ := strings.Cut(setting, "=")
			if c.Info.Config[property] != value || !strings.Contains(string(report), setting) {
				b.Errorf("the config of %s or the report of doctor lacks %s", name, setting)
			}
		}
	}
	if count == 0 {
		b.Errorf("no connector keeps an earlier default; doctor reports: %.2000s", report)
	}
}
