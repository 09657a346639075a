// Package lint holds the tests of the repository itself: the order of imports, the purity of packages,
// what each program links, the pages and their links, and committed secrets.
// It has no code besides these tests.
package lint
