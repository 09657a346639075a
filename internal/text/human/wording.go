package human

// Wording selects between the two versions of a text that a command writes to stdout.
type Wording int

const (
	// Piped is the wording used for output to a pipe or file, and in JSON, YAML and layouts. It
	// must not change, because scripts parse it.
	Piped Wording = iota
	// Terminal is the wording of text output on a terminal.
	Terminal
)

// Pick returns the terminal or the piped version of a text, depending on w. The piped version is a
// stable interface and must not change; the terminal version may change.
func (w Wording) Pick(terminal, piped string) string {
	if w == Terminal {
		return terminal
	}
	return piped
}
