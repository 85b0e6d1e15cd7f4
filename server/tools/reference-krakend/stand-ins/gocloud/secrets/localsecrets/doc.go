// Package localsecrets is empty: see package secrets.
package localsecrets
