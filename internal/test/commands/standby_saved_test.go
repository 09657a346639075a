package commands

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestSavedRecordsReturnToTheirPartitions(t *testing.T) {
	inRegions(t, func(t *testing.T, r regions) {
		r.must("topic create accounts other --partitions 3"+east, "")
		settle()
		r.follow()
		r.Cut(true)
		r.must("produce accounts --separator = --partition 0"+east, "k1=keyed\n") // Java's hash gives partition 2
		r.must("produce accounts --partition 1"+east, "keyless\n")
		r.must("standby failover dr --to-checkpoint --execute"+west, "")
		r.Cut(false)
		r.must(failback+" --no-switch", "")
		saved, err := os.ReadFile(filepath.Join(r.dir, "saved.json"))
		if err != nil {
			t.Fatal(err)
		}
		placed := func(topic string) []string {
			_, text := r.run("consume --end -o {partition}:{value} "+topic+west, "")
			return slices.Sorted(slices.Values(strings.Fields(text)))
		}
		r.must("produce accounts -i records"+west, string(saved))
		r.equal("the saved records", placed("accounts"), "0:keyed", "1:keyless")

		r.must("produce other -i records"+west, `
			{"topic":"accounts","partition":0,"key":"k1","value":"foreign","keep_partition":true}
			{"topic":"other","partition":0,"key":"k1","value":"consumed"}`)
		const inSeventh = `{"topic":"other","partition":7,"value":"moved","keep_partition":true}`
		r.must("produce other -i records --partition 1"+west, inSeventh)
		r.must("produce other -i records --key k1"+west, inSeventh)
		r.equal("other input", placed("other"), "1:moved", "2:consumed", "2:foreign", "2:moved")
		code, text := r.run("produce other -i records"+west, inSeventh)
		if code != 1 || !strings.Contains(text, "partition 7") {
			t.Errorf("a missing partition gives the exit code %d: %s", code, text)
		}
	})
}
