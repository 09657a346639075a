package lint_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"slices"
	"testing"
)

const transportPackage = "internal/sys/httptransport"

// ownHTTP lists the packages that are not a part of the product, and may use package http as they like.
const ownHTTP = "internal/test/... bench/... examples/..."

// httpOwners has the only package that may use each of these names of package http. For a type, that means making a
// value of it.
var httpOwners = map[string]map[string]bool{
	transportPackage: set(`Transport Client DefaultTransport DefaultClient Get Head Post PostForm ProxyFromEnvironment
		ProxyURL`),
	"internal/sys/listener": set("Server Serve ServeTLS ListenAndServe ListenAndServeTLS"),
}

// proxyRules has each package that builds a transport, with its choices of a proxy. Changing one breaks the nodes that
// have HTTPS_PROXY today: either they need it, or their NO_PROXY lacks the hosts that would newly go through it.
// docs/users/security-reference.md has this table for users.
var proxyRules = map[string]string{
	// The operator's own services, which are usually outside the network.
	"internal/security/sasl": "FromEnvironment", // OAuth signing keys
	"internal/client":        "FromEnvironment", // OAuth tokens
	"internal/iceberg/rest":  "FromEnvironment",
	// A hosted schema registry.
	"internal/host":               "FromEnvironment",
	"internal/standby/settings":   "FromEnvironment",
	"internal/broker/schemacheck": "FromEnvironment",
	"ottlaclient":                 "FromEnvironment",
	// S3 and STS obey it. The metadata service is local to the machine, and a proxy would see its credentials.
	"internal/sys/objstore/s3": "FromEnvironment",
	"internal/sys/awskeys":     "Direct FromEnvironment",
	// The commands act like curl. The console shares their transport, and also calls an OIDC provider.
	"internal/cli":         "FromEnvironment",
	"internal/cli/rest":    "FromEnvironment",
	"internal/console/web": "Direct FromEnvironment",
	// Cloud Storage and its token issuers obey it, but no metadata server does.
	"internal/sys/objstore/gcs": "Direct FromEnvironment",
	// These connectors have a proxy in their config, or none.
	"connect/internal/httpclient": "Through",
	"connect/s3":                  "Through",
	"connect/schemaconvert":       "Direct",
	// Azure Storage and Entra ID obey it, but the service of a managed identity is local.
	"internal/sys/objstore/azure": "Direct FromEnvironment",
	// The Java cluster is a peer, and gets the connectors' secrets.
	"internal/worker/remote": "Direct",
}

// forbiddenHTTP returns the places where a file of the package in dir uses a name of httpOwners.
func forbiddenHTTP(dir string, f *ast.File) (found []token.Pos) {
	pointers := map[token.Pos]bool{}
	ast.Inspect(f, func(n ast.Node) bool {
		if star, ok := n.(*ast.StarExpr); ok {
			pointers[star.X.Pos()] = true
		}
		return true
	})
	uses(f, "net/http", func(name string, at token.Pos) {
		for owner, names := range httpOwners {
			if names[name] && dir != owner && !pointers[at] {
				found = append(found, at)
			}
		}
	})
	return found
}

func TestHTTPHasOneTransportAndOneListener(t *testing.T) {
	t.Chdir(root)
	fset, pkgs := sources(t)
	for _, p := range pkgs {
		if matches(ownHTTP, p.dir) {
			continue
		}
		for _, f := range p.files {
			for _, at := range forbiddenHTTP(p.dir, f) {
				t.Errorf("%s: use %s for a client, and internal/sys/listener for a server",
					fset.Position(at), transportPackage)
			}
		}
	}
}

func TestHTTPRuleRejectsOwnTransportsAndServers(t *testing.T) {
	for code, forbidden := range map[string]bool{
		"var _ = &http.Transport{}":             true,
		"var _ = new(http.Transport)":           true,
		"var c http.Client":                     true,
		"var _ = http.DefaultClient":            true,
		`var _, _ = http.Get("")`:               true,
		"var _ = http.Server{}":                 true,
		"var t *http.Transport":                 false,
		"func f(*http.Client, http.Handler) {}": false,
	} {
		f, err := parser.ParseFile(token.NewFileSet(), "p.go", `package p; import "net/http"; `+code, 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := len(forbiddenHTTP("internal/tier", f)) > 0; got != forbidden {
			t.Errorf("is %q forbidden? got %v, want %v", code, got, forbidden)
		}
	}
}

func TestEachTransportHasItsListedProxy(t *testing.T) {
	t.Chdir(root)
	_, pkgs := sources(t)
	choices := set("Direct FromEnvironment Through")
	for _, p := range pkgs {
		chosen := map[string]bool{}
		unstated := 0
		for _, f := range p.files {
			uses(f, module+"/"+transportPackage, func(name string, _ token.Pos) {
				if name == "Options" {
					unstated++
				} else if choices[name] {
					chosen[name] = true
					unstated--
				}
			})
		}
		if want := set(proxyRules[p.dir]); !maps.Equal(chosen, want) || unstated > 0 {
			t.Errorf("%s chooses the proxies %v, and none for %d transports; proxyRules has %q",
				p.dir, slices.Sorted(maps.Keys(chosen)), max(unstated, 0), proxyRules[p.dir])
		}
	}
}
