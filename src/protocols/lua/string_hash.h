/*
 * Makes Lua hash every byte of a string. lua.h includes this file, and only lstring.c uses it.
 *
 * Lua 5.1 interns all strings, but hashes fewer than 32 bytes of each. Similar long strings then share one bucket, and
 * each new string is compared with all of them. This file adds a digest of the whole string to the seed of Lua's hash.
 * Lua's own code does the rest. Shorter strings keep their hash, and so their order in `pairs`.
 *
 * The macros below depend on the text of Lua 5.1.5. The test `each_byte_of_a_long_string_counts_for_its_hash` fails if they
 * have no effect.
 */
#ifdef lstring_c

#include <stdint.h>

/* The internal headers need these types, which lua.h declares only after this file. */
typedef LUA_NUMBER lua_Number;
typedef struct lua_Debug lua_Debug;
typedef void (*lua_Hook)(lua_State *, lua_Debug *);

#include "lstring.h"

#define SHORT_BYTES_MAX 31

static TString *intern(lua_State *L, const char *text, size_t length, unsigned int digest);

static inline uint64_t mix(uint64_t hash) {
    hash *= 0x9e3779b97f4a7c15u;
    return hash ^ (hash >> 32);
}

/* The text has at least one word. The last word may overlap the word before it. */
static unsigned int digest_of(const char *text, size_t length) {
    uint64_t hash = length;
    uint64_t word;
    for (size_t at = 0; at + sizeof word < length; at += sizeof word) {
        memcpy(&word, text + at, sizeof word);
        hash = mix(hash ^ word);
    }
    memcpy(&word, text + length - sizeof word, sizeof word);
    return (unsigned int)mix(mix(hash ^ word));
}

TString *luaS_newlstr(lua_State *L, const char *text, size_t length) {
    return intern(L, text, length, length <= SHORT_BYTES_MAX ? 0 : digest_of(text, length));
}

/* Lua's own definition follows. It becomes `intern`, and gets the further parameter. */
#define luaS_newlstr(state, text, length) intern(state, text, length, unsigned int digest)

/* The seed is the only value that `intern` casts to unsigned int. In all other functions, `digest` is this constant. */
enum { digest = 0 };
#undef cast
#define cast(type, value) _Generic((type)0, unsigned int: (type)(value) + digest, default: (type)(value))

#endif
