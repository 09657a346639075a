package controller

import (
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/storemark"
)

// This file records which marker identifies the cluster's object store (package storemark).

// changeStoreMark applies a storemark.Change. The broker reads the outcome from the metadata.
func changeStoreMark(env Env, value []byte) Result {
	resp := kmsg.NewPtrAssignReplicasToDirsResponse()
	var change storemark.Change
	if json.Unmarshal(value, &change) != nil {
		resp.ErrorCode = kerr.InvalidRequest.Code
		return Result{Response: resp}
	}
	if change.From != storemark.Of(env.Image) {
		return Result{Response: resp}
	}
	return Result{Records: []record.Metadata{change.To.Record()}, Response: resp}
}

// noteInheritedStore is the keeper that tells the store of an upgraded cluster from a new store. Only a new store is
// expected to be empty.
func noteInheritedStore(_ *Controller, env Env) []record.Metadata {
	if !hasStore(env.Image) {
		return nil
	}
	mark := storemark.Mark{Inherited: true}
	if !hasOwnStores(env.Image) {
		mark.Place = storemark.PlaceOf(ClusterStore(env.Image))
	}
	return []record.Metadata{mark.Record()}
}

// hasStore reports whether any broker has an object store.
func hasStore(img *image.Image) bool { return ClusterStore(img).URL != "" || hasOwnStores(img) }

// hasOwnStores reports whether the properties of any broker name an object store.
func hasOwnStores(img *image.Image) bool { return len(img.BrokersWithout(feature.ClusterStore)) > 0 }
