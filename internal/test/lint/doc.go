// Package lint holds the tests of the repository itself: the order of imports, the purity of packages, what each
// program links, the size of types, the pages and their links, the environment variables of tests, mentions of old
// releases, and committed secrets. It has no code besides these tests.
package lint
