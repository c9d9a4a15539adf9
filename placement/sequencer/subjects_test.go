package sequencer

import (
	"reflect"
	"testing"

	"github.com/hawser-kv/hawser/placement/control"
)

// maxDeclaredMethods is the widest interface that a subject may declare.
const maxDeclaredMethods = 7

func TestSubjectsReachEachOtherOnlyThroughNarrowInterfaces(t *testing.T) {
	all := reflect.TypeFor[subjects]()
	forbidden := map[reflect.Type]bool{all: true, reflect.TypeFor[Sequencer](): true, reflect.TypeFor[control.Controller](): true}
	for subject := range all.Fields() {
		forbidden[subject.Type] = true
	}
	for subject := range all.Fields() {
		seen := map[reflect.Type]bool{subject.Type: true}
		var visit func(path string, typ reflect.Type)
		visit = func(path string, typ reflect.Type) {
			if seen[typ] {
				return
			}
			seen[typ] = true
			if forbidden[typ] {
				t.Errorf("%s leads to %v: declare an interface with the methods that the subject calls", path, typ)
				return
			}
			switch typ.Kind() {
			case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
				visit(path, typ.Elem())
			case reflect.Struct:
				for field := range typ.Fields() {
					visit(path+"."+field.Name, field.Type)
				}
			}
		}
		for field := range subject.Type.Fields() {
			path := subject.Name + "." + field.Name
			visit(path, field.Type)
			if field.Type.Kind() == reflect.Interface && field.Type.NumMethod() > maxDeclaredMethods {
				t.Errorf("%s has %d methods: move the logic that needs them to the subject that has them", path, field.Type.NumMethod())
			}
		}
	}
}

func TestSubjectsGetAllThatTheyDeclare(t *testing.T) {
	for subject, value := range reflect.ValueOf(New(Config{}).subjects).Fields() {
		for field, part := range value.Fields() {
			isDependency := part.Kind() == reflect.Pointer || part.Kind() == reflect.Interface || field.Type == reflect.TypeFor[states]()
			if isDependency && part.IsZero() {
				t.Errorf("%s.%s is not set: add it to wireSubjects", subject.Name, field.Name)
			}
		}
	}
}
