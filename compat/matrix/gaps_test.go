package matrix_test

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

const (
	gapsFile = "testdata/gaps.txt"
	// unexplained is the cause under which -update lists new gaps.
	unexplained = "# The cause is not known."
)

// A gap is a part of a table that a reader gets wrong.
type gap struct{ writer, reader, part string }

// parseGaps returns the causes in their order, and the cause of each gap. In the file, a cause is a comment. Each line
// below it has writers, readers and parts, and stands for all their combinations.
func parseGaps(text string) (causes []string, known map[gap]string) {
	known = map[gap]string{}
	for paragraph := range strings.SplitSeq(strings.TrimSpace(text), "\n\n") {
		lines := strings.Split(paragraph, "\n")
		comments := slices.DeleteFunc(slices.Clone(lines), func(line string) bool {
			return !strings.HasPrefix(line, "#")
		})
		cause := strings.Join(comments, "\n")
		causes = append(causes, cause)
		for _, line := range lines[len(comments):] {
			lists := append(strings.Split(line, " | "), "", "")
			for _, writer := range strings.Fields(lists[0]) {
				for _, reader := range strings.Fields(lists[1]) {
					for _, part := range strings.Fields(lists[2]) {
						known[gap{writer, reader, part}] = cmp.Or(cause, unexplained)
					}
				}
			}
		}
	}
	return causes, known
}

// formatGaps is the inverse of parseGaps. It leaves out the causes that have no gap.
func formatGaps(causes []string, known map[gap]string) string {
	var paragraphs []string
	for _, cause := range causes {
		var lines [][3]string
		for g, of := range known {
			if of == cause {
				lines = append(lines, [3]string{g.writer, g.reader, g.part})
			}
		}
		var texts []string
		for _, line := range combine(combine(combine(lines, 2), 1), 0) {
			texts = append(texts, strings.Join(line[:], " | ")+"\n")
		}
		if len(texts) > 0 {
			slices.Sort(texts)
			paragraphs = append(paragraphs, cause+"\n"+strings.Join(texts, ""))
		}
	}
	return strings.Join(paragraphs, "\n")
}

// combine merges the lines that differ only in one list.
func combine(lines [][3]string, list int) (result [][3]string) {
	groups := map[[3]string][]string{}
	for _, line := range lines {
		rest := line
		rest[list] = ""
		groups[rest] = append(groups[rest], line[list])
	}
	for line, words := range groups {
		slices.Sort(words)
		line[list] = strings.Join(words, " ")
		result = append(result, line)
	}
	return result
}

// checkGaps fails for a fault that the file lacks, and for a listed gap that has closed.
func checkGaps(t *testing.T, cells []*cell) {
	text, err := os.ReadFile(gapsFile)
	if err != nil {
		t.Fatal(err)
	}
	causes, known := parseGaps(string(text))
	for _, c := range cells {
		for _, part := range slices.Sorted(maps.Keys(c.faults)) {
			if g := (gap{c.writer, c.reader, part}); known[g] == "" || known[g] == unexplained {
				t.Errorf("%s | %s | %s: %.600s", c.writer, c.reader, part,
					strings.ReplaceAll(c.faults[part], "\n", " "))
				known[g] = unexplained
			}
		}
		for g := range known {
			if g.writer == c.writer && g.reader == c.reader && c.faults[g.part] == "" {
				delete(known, g)
				if !*update {
					t.Errorf("%s | %s | %s is no gap any longer; -update removes it", g.writer, g.reader, g.part)
				}
			}
		}
	}
	if *update {
		if !slices.Contains(causes, unexplained) {
			causes = append(causes, unexplained)
		}
		if err := os.WriteFile(gapsFile, []byte(formatGaps(causes, known)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// report returns the table of the cells, which are in the order of their writers.
func report(cells []*cell) string {
	var header, table strings.Builder
	counts := map[string]int{}
	remedied := map[string]int{}
	for i, c := range cells {
		if i == 0 || cells[i-1].writer != c.writer {
			fmt.Fprintf(&table, "\n%-30s", c.writer)
		}
		if c.writer == cells[0].writer {
			header.WriteString(" " + c.reader)
		}
		outcome := "="
		if len(c.faults) > 0 {
			outcome = "GAP"
		} else if len(c.remedies) > 0 {
			outcome = "r"
			for _, remedy := range slices.Compact(slices.Sorted(slices.Values(c.remedies))) {
				remedied[remedy]++
			}
		}
		counts[outcome]++
		fmt.Fprintf(&table, " %-*s", len(c.reader), outcome)
	}
	for _, remedy := range slices.Sorted(maps.Keys(remedied)) {
		fmt.Fprintf(&table, "\n%4d cells have followed %q", remedied[remedy], remedy)
	}
	return fmt.Sprintf("Of %d cells, %d (%d %%) are exact (=), %d are remedied (r), and %d have a gap.\n%30s%s%s",
		len(cells), counts["="], 100*counts["="]/max(1, len(cells)), counts["r"], counts["GAP"], "", &header, &table)
}
