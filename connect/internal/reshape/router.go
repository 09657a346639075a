package reshape

import (
	"ottla.dev/ottla/connect/internal/cache"
	"ottla.dev/ottla/internal/text/java"
)

// Router rewrites names with a regular expression, and remembers the results.
type Router struct {
	replacer *java.Replacer
	routes   cache.Cache[string, route]
}

type route struct {
	name    string
	matched bool
}

// NewRouter returns a Router for a regular expression and a replacement in Java's syntax.
func NewRouter(expr, replacement string) (*Router, error) {
	replacer, err := java.NewReplacer(expr, replacement)
	return &Router{replacer: replacer}, err
}

// Route returns the new name if the whole name matches, and otherwise the name itself.
func (r *Router) Route(name string) (_ string, matched bool) {
	to, ok := r.routes.Entries[name]
	if !ok {
		to.name, to.matched = r.replacer.Replace(name)
		r.routes.Put(name, to, len(name)+len(to.name))
	}
	return to.name, to.matched
}

// CheckPattern is the Check of a property that is a regular expression.
func CheckPattern(expr string) error {
	_, err := java.Pattern(expr)
	return err
}
