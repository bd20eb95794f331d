/* confdefs.h */
#define PACKAGE_NAME "flotilla"
#define PACKAGE_TARNAME "flotilla"
#define PACKAGE_VERSION "0.5.0"
#define PACKAGE_STRING "flotilla 0.5.0"
#define PACKAGE_BUGREPORT ""
#define PACKAGE_URL ""
#define PACKAGE "flotilla"
#define VERSION "0.5.0"
