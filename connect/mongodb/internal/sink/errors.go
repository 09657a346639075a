package sink

import (
	"errors"
	"slices"

	"go.mongodb.org/mongo-driver/v2/mongo"
)

// recordErrors returns the failed writes in their order, if all of them are faults of their records.
// Any other error, such as a step-down, a full disk or a missing privilege, must never skip a record.
func recordErrors(err error) (_ []mongo.BulkWriteError, ok bool) {
	bulk, isBulk := errors.AsType[mongo.BulkWriteException](err)
	if !isBulk || bulk.WriteConcernError != nil || len(bulk.WriteErrors) == 0 {
		return nil, err == nil
	}
	slices.SortFunc(bulk.WriteErrors, func(a, b mongo.BulkWriteError) int { return a.Index - b.Index })
	other := slices.ContainsFunc(bulk.WriteErrors, func(e mongo.BulkWriteError) bool {
		return !isDataError(e.Code) && !lacksValue(e.WriteError)
	})
	return bulk.WriteErrors, !other
}

// isDataError reports whether the code of a write error concerns the document.
//
// The server names the codes on which clients and routers act, which include those about its own state
// (src/mongo/base/error_codes.yml). Its many checks of a document, such as those of each type of index,
// have only the five-digit number of their assertion. Longer numbers are mostly internal errors.
func isDataError(code int) bool {
	const (
		firstAssertion = 10_000
		lastAssertion  = 99_999
	)
	if firstAssertion <= code && code <= lastAssertion {
		return !isServerState(code)
	}
	const (
		badValue                   = 2
		failedToParse              = 9
		typeMismatch               = 14
		overflow                   = 15
		invalidBSON                = 22
		pathNotViable              = 28
		cannotBackfillArray        = 34
		conflictingUpdateOperators = 40
		dollarPrefixedFieldName    = 52
		invalidIDField             = 53
		notSingleValueField        = 54
		invalidDBRef               = 55
		emptyFieldName             = 56
		dottedFieldName            = 57
		shardKeyNotFound           = 61
		immutableField             = 66
		notExactValueField         = 111
		docTooLargeForCapped       = 116
		documentValidationFailure  = 121
		cannotIndexParallelArrays  = 171
		cannotBuildIndexKeys       = 201
		arrayInWildcardIndex       = 7246301
	)
	switch code {
	case badValue, failedToParse, typeMismatch, overflow, invalidBSON, pathNotViable, cannotBackfillArray,
		conflictingUpdateOperators, dollarPrefixedFieldName, invalidIDField, notSingleValueField, invalidDBRef,
		emptyFieldName, dottedFieldName, shardKeyNotFound, immutableField, notExactValueField, docTooLargeForCapped,
		documentValidationFailure, cannotIndexParallelArrays, cannotBuildIndexKeys, arrayInWildcardIndex:
		return true
	}
	return false
}

// isServerState reports whether a five-digit code is a named one that concerns the server or the command.
func isServerState(code int) bool {
	switch code {
	case 10058, 10107, 13435, 13436, // not the primary
		11600, 11601, 11602, 46841, // interrupted
		12586, 12587, 50915, // another operation is in progress
		13104, 13388, 28769, 56846, 91331, // sharding
		13297,                             // the database exists with another case
		14031,                             // out of disk space
		31082,                             // search is not enabled
		40413, 40414, 40415, 50768, 57986: // an invalid command
		return true
	}
	return false
}
