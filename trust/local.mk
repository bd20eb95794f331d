# Certificates, secrets and tokens.

noinst_LIBRARIES += trust/libtrust.a
trust_libtrust_a_SOURCES = \
    trust/bundle.c trust/bundle.h \
    trust/denylist.c trust/denylist.h \
    trust/invitation.c trust/invitation.h \
    trust/issue.c trust/issue.h \
    trust/pem.c trust/pem.h \
    trust/pepper.c trust/pepper.h \
    trust/guest_keys.c trust/guest_keys.h \
    trust/renew.c trust/renew.h \
    trust/scope.c trust/scope.h \
    trust/secret.c trust/secret.h \
    trust/signature.c trust/signature.h \
    trust/token.c trust/token.h

TRUST_LIBS = trust/libtrust.a $(GNUTLS_LIBS) $(SODIUM_LIBS)
