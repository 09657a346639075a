package finding

import (
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/text/human"
)

// A Command is a call of the ottla program that a fix suggests. It holds the arguments as the program receives them.
type Command []string

// Ottla returns the command whose arguments are the words of format, such as "group explain %s". The verbs %s and %d
// take the values in turn. A value stays within its word, even if it has spaces. A word in capitals, such as TOPIC,
// stands for a value that the user must supply.
//
// The format must be a string literal, so that TestEveryRemedyIsAValidCommand in internal/cli/services can find the
// command and parse it with the real command line.
func Ottla(format string, values ...any) (c Command) {
	for word := range strings.FieldsSeq(format) {
		n := min(strings.Count(word, "%"), len(values))
		c = append(c, fmt.Sprintf(word, values[:n]...))
		values = values[n:]
	}
	return c
}

// String returns the command in backquotes, in a form that a user can paste into a shell.
func (c Command) String() string {
	text := "`ottla"
	for _, word := range c {
		text += " " + human.ShellWord(word)
	}
	return text + "`"
}
