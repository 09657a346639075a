package catalog

import (
	"errors"
	"fmt"
	"net/http"

	"ottla.dev/ottla/internal/iceberg"
)

// ErrNoCatalog means that no node or worker of the cluster has created a catalog.
var ErrNoCatalog = errors.New("the cluster has no Iceberg catalog: add ottla.iceberg.listener=127.0.0.1:8181 and " +
	"ottla.iceberg.warehouse=s3://BUCKET/PREFIX or file:///DIRECTORY to the properties of a node or worker. " +
	"To use another catalog, set the connector's iceberg.catalog.uri")

// The classes of error that package iceberg does not have.
var (
	errNotEmpty        = errors.New("the namespace is not empty")
	errUnauthenticated = errors.New("not authenticated")
	errForbidden       = errors.New("not authorized")
	errUnsupported     = errors.New("not supported")
	errNoEndpoint      = errors.New("no such endpoint")
	errNoSuchView      = errors.New("no such view")
	errContradictory   = errors.New("contradictory request")
	errTooLarge        = errors.New("the request is too large")
	errNoFile          = errors.New("a file of the table is missing")
	errIncomplete      = errors.New("the request was carried out in part")
	// errChanged means that a table has changed since an operation read it, and that the operation must start again.
	errChanged = errors.New("the table has changed")
)

// A failure is an error of a class, whose message does not repeat the class. Messages that Iceberg's own catalogs
// have start with their words, because its conformance tests and some engines match them.
type failure struct {
	class error
	error
}

func (f failure) Unwrap() []error { return []error{f.class, f.error} }

func fail(class error, format string, args ...any) error {
	return failure{class: class, error: fmt.Errorf(format, args...)}
}

func invalid(format string, args ...any) error { return fail(iceberg.ErrInvalid, format, args...) }

// A status is how the REST protocol reports a class of error.
type status struct {
	class     error
	code      int
	exception string
}

// statusOf returns false for an error without a class.
func statusOf(err error) (status, bool) {
	for _, s := range []status{
		// These two come first, because their causes may have other classes.
		{iceberg.ErrCommitUnknown, http.StatusInternalServerError, "CommitStateUnknownException"},
		{iceberg.ErrUnavailable, http.StatusServiceUnavailable, "ServiceUnavailableException"},
		{ErrNoCatalog, http.StatusServiceUnavailable, "ServiceUnavailableException"},
		{iceberg.ErrConflict, http.StatusConflict, "CommitFailedException"},
		{iceberg.ErrAlreadyExists, http.StatusConflict, "AlreadyExistsException"},
		{iceberg.ErrNoSuchTable, http.StatusNotFound, "NoSuchTableException"},
		{iceberg.ErrNoSuchNamespace, http.StatusNotFound, "NoSuchNamespaceException"},
		{iceberg.ErrInvalid, http.StatusBadRequest, "BadRequestException"},
		{errNotEmpty, http.StatusConflict, "NamespaceNotEmptyException"},
		{errUnauthenticated, http.StatusUnauthorized, "NotAuthorizedException"},
		{errForbidden, http.StatusForbidden, "ForbiddenException"},
		{errUnsupported, http.StatusNotAcceptable, "UnsupportedOperationException"},
		{errNoEndpoint, http.StatusNotFound, "NotFoundException"},
		{errNoSuchView, http.StatusNotFound, "NoSuchViewException"},
		{errContradictory, http.StatusUnprocessableEntity, "UnprocessableEntityException"},
		{errTooLarge, http.StatusRequestEntityTooLarge, "BadRequestException"},
		{errNoFile, http.StatusNotFound, "NotFoundException"},
		{errIncomplete, http.StatusInternalServerError, "ServiceFailureException"},
	} {
		if errors.Is(err, s.class) {
			return s, true
		}
	}
	return status{code: http.StatusInternalServerError, exception: "ServiceFailureException"}, false
}

// unavailable gives a class to an error of the cluster or the warehouse after which the catalog is unchanged.
func unavailable(err error) error {
	if _, classified := statusOf(err); err == nil || classified {
		return err
	}
	return fmt.Errorf("%w: %w", iceberg.ErrUnavailable, err)
}
