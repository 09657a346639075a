package command

import (
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// AcceptDistinguishedNames keeps the flags of a command that take lists from splitting the name of an LDAP group or of a
// certificate. Group:CN=Data,OU=Groups is one item, and User:a,User:b are two. Any other item with a comma needs double
// quotes, as in CSV.
func AcceptDistinguishedNames(cmd *cobra.Command) {
	adapt := func(f *pflag.Flag) {
		list, isList := f.Value.(listValue)
		if !isList || list.Type() != "stringSlice" {
			return
		}
		f.Value = listFlag{list}
		if f.DefValue == "[]" {
			f.DefValue = "" // the help omits this default
		}
	}
	cmd.LocalFlags().VisitAll(adapt)
	cmd.InheritedFlags().VisitAll(adapt)
}

type listValue interface {
	pflag.Value
	pflag.SliceValue
}

type listFlag struct{ listValue }

func (f listFlag) Set(text string) error {
	hasQuotedItem := strings.HasPrefix(text, `"`) || strings.Contains(text, `,"`)
	if hasQuotedItem || !strings.Contains(text, "=") {
		return f.listValue.Set(text)
	}
	items := splitList(text)
	for i, item := range items {
		items[i] = `"` + strings.ReplaceAll(item, `"`, `""`) + `"`
	}
	return f.listValue.Set(strings.Join(items, ","))
}

var (
	// nameStart matches the start of a distinguished name, with the type of a principal if it has one.
	nameStart = regexp.MustCompile(
		`(?i)^(\w+:)?(cn|ou|o|dc|uid|c|st|l|street|emailaddress|serialnumber|\d+(?:\.\d+)+)=`)
	// namePart matches the start of a further part of a distinguished name.
	namePart = regexp.MustCompile(`^ *([\w.-]+)=`)
)

// splitList splits text at the commas that are not inside a distinguished name.
func splitList(text string) (items []string) {
	for pieces := strings.Split(text, ","); len(pieces) > 0; {
		n := piecesOfFirstItem(pieces)
		items = append(items, strings.Join(pieces[:n], ","))
		pieces = pieces[n:]
	}
	return items
}

func piecesOfFirstItem(pieces []string) int {
	start := nameStart.FindStringSubmatch(pieces[0])
	if start == nil {
		return 1
	}
	n := 1
	for n < len(pieces) && (endsInsideValue(strings.Join(pieces[:n], ",")) || namePart.MatchString(pieces[n])) {
		n++
	}
	// cn=admins,cn=users is a list of two groups. Two principals would each have their type.
	isPrincipal := start[1] != ""
	hasOtherAttribute := slices.ContainsFunc(pieces[1:n], func(piece string) bool {
		return !strings.HasPrefix(piece, start[0])
	})
	if !isPrincipal && !hasOtherAttribute {
		return 1
	}
	return n
}

// endsInsideValue reports whether a comma after name belongs to a value, as in CN=Doe\, Jo and CN="Doe, Jo".
func endsInsideValue(name string) bool {
	name = strings.NewReplacer(`\\`, "", `\"`, "").Replace(name)
	return strings.HasSuffix(name, `\`) || strings.Count(name, `"`)%2 == 1
}
