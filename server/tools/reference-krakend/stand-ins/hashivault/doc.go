// Package hashivault is empty: see package secrets of the module beside it.
package hashivault
