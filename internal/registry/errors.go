package registry

import "fmt"

// Confluent's error codes. The first three digits are the HTTP status.
const (
	codeBadRequest        = 400
	codeDenied            = 40301
	codeNoSubject         = 40401
	codeNoVersion         = 40402
	codeNoSchema          = 40403
	codeSubjectDeleted    = 40404
	codeSubjectNotDeleted = 40405
	codeVersionDeleted    = 40406
	codeVersionNotDeleted = 40407
	codeNoLevel           = 40408
	codeNoMode            = 40409
	codeIncompatible      = 409
	codeUnsupported       = 422
	codeInvalidSchema     = 42201
	codeInvalidVersion    = 42202
	codeInvalidLevel      = 42203
	codeInvalidMode       = 42204
	codeNotPermitted      = 42205
	codeReferenced        = 42206
	codeInvalidSubject    = 42208
	codeTooLarge          = 42209
	codeStore             = 50001
	codeTimeout           = 50002
	codeSearching         = 50301 // Ottla's own
)

// An apiError is the body of an error response.
type apiError struct {
	Code    int    `json:"error_code"`
	Message string `json:"message"`
}

func (e *apiError) Error() string { return e.Message }

func (e *apiError) status() int {
	if e.Code > 999 {
		return e.Code / 100
	}
	return e.Code
}

func fail(code int, format string, args ...any) error {
	return &apiError{code, fmt.Sprintf(format, args...)}
}

func noSubject(subject string) error { return fail(codeNoSubject, "Subject '%s' not found.", subject) }
